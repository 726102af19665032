//! Sans-IO: the settings of the repo and its caches.

use super::{HOUR_MS, Key, SECOND_MS};
use crate::value::{Shape, Value, flag, number, small, span, text};

pub(super) const KEYS: &[Key] = &[
    Key::new(
        "storage.segment_size",
        "IPFS_KIT_STORAGE_SEGMENT_SIZE",
        Shape::Bytes(4 << 20, 1 << 30),
        "size at which a new block segment file is started",
    )
    .in_config(
        |config, value| {
            config.store.segment_bytes = small(value)?;
            Ok(())
        },
        |config| Value::Bytes(config.store.segment_bytes.into()),
    ),
    Key::new(
        "storage.max",
        "IPFS_KIT_STORAGE_MAX",
        Shape::Bytes(1 << 20, 1 << 50),
        "maximum disk space for blocks; further blocks are refused",
    )
    .unset("10 GB, a worker's 100 GB, a master's 500 GB; at most 80 % of the available disk space")
    .in_config(
        |config, value| {
            config.storage.max = Some(number(value)?);
            Ok(())
        },
        |config| config.storage.max.map_or(Value::Unset, Value::Bytes),
    ),
    Key::new(
        "storage.gc",
        "IPFS_KIT_STORAGE_GC",
        Shape::Flag,
        "whether the daemon collects garbage automatically, as with `daemon --enable-gc`",
    )
    .in_config(
        |config, value| {
            config.storage.collect = flag(value)?;
            Ok(())
        },
        |config| Value::Flag(config.storage.collect),
    ),
    Key::new(
        "storage.gc_watermark",
        "IPFS_KIT_STORAGE_GC_WATERMARK",
        Shape::Number(10, 100),
        "percentage of `storage.max` at which garbage is collected",
    )
    .in_config(
        |config, value| {
            config.storage.watermark_percent = small(value)?;
            Ok(())
        },
        |config| Value::Number(config.storage.watermark_percent.into()),
    ),
    Key::new(
        "storage.gc_interval",
        "IPFS_KIT_STORAGE_GC_INTERVAL",
        Shape::Time {
            min_ms: SECOND_MS,
            max_ms: 30 * 24 * HOUR_MS,
            zero: true,
        },
        "how often `storage.gc_watermark` is checked; it is also checked when blocks are added",
    )
    .in_config(
        |config, value| {
            config.storage.interval = Some(span(value)?).filter(|span| !span.is_zero());
            Ok(())
        },
        |config| Value::Time(config.storage.interval.unwrap_or_default()),
    ),
    Key::new(
        "cache.memory_size",
        "IPFS_KIT_CACHE_MEMORY_SIZE",
        Shape::Bytes(0, 64 << 30),
        "memory for caching recently read small blocks; 0 disables the cache",
    )
    .unset("16 MiB, a leecher's 8 MiB, a worker's 32 MiB, a master's 64 MiB")
    .in_config(
        |config, value| {
            config.store.block_cache_bytes = Some(number(value)?);
            Ok(())
        },
        |config| {
            config
                .store
                .block_cache_bytes
                .map_or(Value::Unset, Value::Bytes)
        },
    ),
    Key::new(
        "cache.state_size",
        "IPFS_KIT_CACHE_STATE_SIZE",
        Shape::Bytes(1 << 20, 64 << 30),
        "size of each of the read caches for pins and for the cluster's state; a master's writes \
         use up to 32 MiB more",
    )
    .in_config(
        |config, value| {
            config.store.kv_cache_bytes = small(value)?;
            Ok(())
        },
        |config| Value::Bytes(config.store.kv_cache_bytes as u64),
    ),
    Key::new(
        "cache.peers_size",
        "IPFS_KIT_CACHE_PEERS_SIZE",
        Shape::Bytes(1 << 20, 64 << 30),
        "memory for addresses, reputation and DHT records",
    )
    .in_config(
        |config, value| {
            config.store.soft_cache_bytes = number(value)?;
            Ok(())
        },
        |config| Value::Bytes(config.store.soft_cache_bytes),
    ),
    Key::new(
        "cache.disk_size",
        "IPFS_KIT_CACHE_DISK_SIZE",
        Shape::Bytes(0, 1 << 50),
        "disk space for caching content from peers or S3, in addition to `storage.max`; with 0, \
         fetched content stays in the repo until garbage is collected",
    )
    .default(|| Value::Bytes(0)),
    Key::new(
        "cache.disk_path",
        "IPFS_KIT_CACHE_DISK_PATH",
        Shape::Text("a path, relative to the repo"),
        "folder of the disk cache",
    )
    .default(|| Value::Text("cache".into())),
    Key::new(
        "resources.max_memory",
        "IPFS_KIT_RESOURCES_MAX_MEMORY",
        Shape::Bytes(256 << 20, 1 << 50),
        "memory budget: caps `tasks.memory` at this size, `cache.memory_size` at a quarter of \
         it, and each other cache and S3 buffer at a sixteenth",
    )
    .unset("none"),
    Key::new(
        "tier.check_interval",
        "IPFS_KIT_TIER_CHECK_INTERVAL",
        Shape::Time {
            min_ms: SECOND_MS,
            max_ms: 365 * 24 * HOUR_MS,
            zero: false,
        },
        "time between two checks that a bucket lists all the packs that it should have",
    )
    .default(|| Value::Time(ipfs_kit_tier::TierOptions::CHECK_INTERVAL)),
    Key::new(
        "tier.metadata_service",
        "IPFS_KIT_TIER_METADATA_SERVICE",
        Shape::Text("a URL"),
        "instance metadata service (IMDSv2) that supplies S3 credentials when a tier has no \
         others",
    )
    .unset("none")
    .check(|value| ipfs_kit_tier::check_endpoint(text(value)?)),
    Key::new(
        "tier.ca_file",
        "IPFS_KIT_TIER_CA_FILE",
        Shape::Text("a path, relative to the repo"),
        "PEM file with certificates to trust for S3 servers, in addition to the system's",
    )
    .unset("none"),
];
