//! Tests of the table of settings.

use super::*;

#[test]
fn every_default_is_allowed_and_round_trips() {
    let mut config = Config::new("/repo");
    for key in KEYS {
        let value = key.value(&config);
        assert_eq!(
            value == Value::Unset,
            !key.unset.is_empty() && key.name != "import.profile",
            "{}",
            key.name
        );

        if value != Value::Unset {
            assert_eq!(
                key.shape.read(&value.to_string()),
                Ok(value.clone()),
                "{}",
                key.name
            );
            key.set(&mut config, &value)
                .unwrap_or_else(|e| panic!("{} {e}", key.name));
            assert_eq!(key.value(&config), value, "{}", key.name);
        }

        assert!(
            key.variable.starts_with("IPFS_KIT_") && !key.shape.allowed().is_empty(),
            "{}",
            key.name
        );
    }
}

#[test]
fn every_setting_changes_only_its_own_field() {
    for key in KEYS.iter().filter(|key| key.is_in_config()) {
        let text = match key.shape {
            Shape::Number(min, max) => if max == 1 { 1 } else { (min * 2).max(4) }.to_string(),
            Shape::Bytes(..) => "8MiB".into(),
            Shape::Time { .. } => "7s".into(),
            Shape::Flag => "true".into(),
            Shape::Choice(words) => (*words.last().unwrap()).to_owned(),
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

        key.set(&mut config, &value)
            .unwrap_or_else(|e| panic!("{} {e}", key.name));

        assert_eq!(key.value(&config), value, "{}", key.name);
        for (other, before) in KEYS.iter().zip(others) {
            let group = key.name.starts_with("import.") && other.name.starts_with("import.");
            if other.name != key.name && !group {
                assert_eq!(
                    other.shown(&config),
                    before,
                    "{} changed {}",
                    key.name,
                    other.name
                );
            }
        }
    }
}

#[test]
fn settings_with_and_without_a_field_are_read_alike() {
    let peer = ipfs_kit_base::PeerId::random();
    let given = [
        ("swarm.connections", "7".to_owned()),
        ("network.filters", "/ip4/10.0.0.0/ipcidr/8".to_owned()),
        ("tasks.handlers", "thumbnail=/bin/thumb --size 9".to_owned()),
        ("tasks.labels", "gpus=2".to_owned()),
        ("metadata.authors", peer.to_string()),
        ("discovery.peering", format!("/p2p/{peer}")),
    ];

    for (name, text) in given {
        let settings =
            crate::Settings::read("f.yaml".as_ref(), &format!("{name}: {text}")).unwrap();
        for key in KEYS {
            let expected = if key.name == name {
                text.clone()
            } else {
                key.value(&Config::new("/repo")).to_string()
            };
            assert_eq!(
                settings.get(key.name).to_string(),
                expected,
                "{} after {name}",
                key.name
            );
        }
    }
}

#[test]
fn no_two_settings_share_a_name_or_variable() {
    let words: std::collections::HashSet<_> = KEYS
        .iter()
        .flat_map(|key| [key.name, key.variable])
        .collect();
    assert_eq!(words.len(), 2 * KEYS.len());
}

#[test]
fn a_handler_is_a_kind_and_a_command() {
    let command = ["/bin/thumb", "--size=9", "x"].map(str::to_owned).to_vec();
    assert_eq!(
        handler("thumbnail=/bin/thumb --size=9  x"),
        Ok(("thumbnail".to_owned(), command))
    );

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
        ("plugin", Some("plugins")),
        ("colour", None),
    ] {
        assert_eq!(nearest(wrong), right, "{wrong}");
    }
}
