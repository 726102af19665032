//! Tests of the table of settings.

use super::*;

#[test]
fn every_default_is_allowed_and_round_trips() {
    let mut config = Config::new("/repo");
    for key in KEYS {
        let value = key.value(&config);
        assert_eq!(value == Value::Unset, !key.unset.is_empty() && key.name != "import.profile", "{}", key.name);
        if value != Value::Unset {
            assert_eq!(key.shape.read(&value.to_string()), Ok(value.clone()), "{}", key.name);
            key.set(&mut config, &value).unwrap_or_else(|e| panic!("{} {e}", key.name));
            assert_eq!(key.value(&config), value, "{}", key.name);
        }
        assert!(key.variable.starts_with("IPFS_KIT_") && !key.shape.allowed().is_empty(), "{}", key.name);
    }
}

#[test]
fn every_setting_changes_only_its_own_value() {
    for key in KEYS {
        let text = match key.shape {
            Shape::Number(min, max) => if max == 1 { 1 } else { (min * 2).max(4) }.to_string(),
            Shape::Bytes(..) => "8MiB".into(),
            Shape::Time { .. } => "7s".into(),
            Shape::Flag => "true".into(),
            Shape::Choice(words) => (*words.last().unwrap()).to_owned(),
            Shape::List(_) if key.name == "network.filters" => "/ip4/10.0.0.0/ipcidr/8".into(),
            Shape::List(_) if key.name == "tasks.handlers" => "thumbnail=/bin/thumb --size 9".into(),
            Shape::List(_) if key.name == "tasks.labels" => "gpu, gpus=2".into(),
            Shape::List(_) if key.name == "metadata.authors" => crate::base::PeerId::random().to_string(),
            Shape::List(_) if key.name == "discovery.peering" => format!("/p2p/{}", crate::base::PeerId::random()),
            Shape::List(_) => "/ip4/10.0.0.1/tcp/1".into(),
            Shape::Text(_) => match key.name {
                "api.address" => "127.0.0.1:1".into(),
                "import.chunker" => "size-1000".into(),
                "import.hash" => "sha1".into(),
                _ => "x-1".into(),
            },
        };
        let value = key.shape.read(&text).unwrap();
        let mut config = Config::new("/repo");
        let others: Vec<String> = KEYS.iter().map(|key| key.shown(&config)).collect();
        key.set(&mut config, &value).unwrap_or_else(|e| panic!("{} {e}", key.name));
        if !OUTSIDE_CONFIG.contains(&key.name) {
            assert_eq!(key.value(&config), value, "{}", key.name);
        }
        for (other, before) in KEYS.iter().zip(others) {
            let group = key.name.starts_with("import.") && other.name.starts_with("import.");
            if other.name != key.name && !group {
                assert_eq!(other.shown(&config), before, "{} changed {}", key.name, other.name);
            }
        }
    }
}

#[test]
fn a_handler_is_a_kind_and_a_command() {
    let command = ["/bin/thumb", "--size=9", "x"].map(str::to_owned).to_vec();
    assert_eq!(handler("thumbnail=/bin/thumb --size=9  x"), Ok(("thumbnail".to_owned(), command)));
    for (bad, why) in [
        ("thumbnail", "KIND=PROGRAM"),
        ("Thumb nail=x", "lower-case"),
        ("a=", "no program"),
        ("=x", "1 to 64"),
        ("a=./x", "absolute path"),
        ("a=~/x", "absolute path"),
    ] {
        let error = handler(bad).unwrap_err();
        assert!(error.contains(why), "{bad}: {error}");
    }
}

#[test]
fn the_nearest_name_is_found() {
    for (wrong, right) in [
        ("swarm.connection", Some("swarm.connections")),
        ("connections", Some("swarm.connections")),
        ("loging.level", Some("logging.level")),
        ("log.level", Some("logging.level")),
        ("timeout.api", Some("timeouts.api")),
        ("Role", Some("role")),
        ("plugins", None),
    ] {
        assert_eq!(nearest(wrong), right, "{wrong}");
    }
}
