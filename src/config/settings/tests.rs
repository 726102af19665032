//! Tests of finding, reading and writing settings files.

use super::*;

fn none(_: &str) -> Option<String> {
    None
}

fn search(root: &Path) -> Search {
    for folder in ["here", "repo", "home/.ipfs_kit", "etc"] {
        std::fs::create_dir_all(root.join(folder)).unwrap();
    }
    Search {
        named: None,
        here: root.join("here"),
        repo: Some(root.join("repo")),
        home: Some(root.join("home")),
        system: root.join("etc"),
    }
}

#[test]
fn the_first_file_is_read_and_no_other() {
    let root = tempfile::tempdir().unwrap();
    let mut search = search(root.path());
    let name = |settings: &Settings| settings.config("/r").unwrap().dht_namespace;
    assert_eq!(name(&Settings::load(&search, &none).unwrap()), None);

    let files = [
        "etc/config.json",
        "home/.ipfs_kit/config.yaml",
        "repo/config.json",
        "repo/config.yaml",
    ];
    for (n, file) in files.iter().enumerate() {
        let path = root.path().join(file);
        let text = if file.ends_with("json") {
            format!("{{\"dht\": {{\"namespace\": \"n{n}\"}}}}")
        } else {
            format!("dht:\n  namespace: n{n}\n")
        };
        std::fs::write(&path, text).unwrap();
        let settings = Settings::load(&search, &none).unwrap();
        assert_eq!(name(&settings), Some(format!("n{n}")), "{file}");
        assert_eq!(settings.file.as_deref(), Some(path.as_path()));
        let target = root.path().join(file.replace("home/.ipfs_kit", "repo"));
        assert_eq!(search.target().unwrap(), Some(target));
    }

    search.named = Some(root.path().join("etc/config.json"));
    assert_eq!(
        name(&Settings::load(&search, &none).unwrap()),
        Some("n0".into())
    );

    search.named = Some(root.path().join("nowhere.yaml"));
    assert!(
        Settings::load(&search, &none)
            .unwrap_err()
            .to_string()
            .contains("nowhere.yaml")
    );

    search.named = Some("/dev/null".into());
    assert_eq!(name(&Settings::load(&search, &none).unwrap()), None);
}

#[test]
fn flags_beat_the_environment_which_beats_the_file() {
    let text = "swarm:\n  connections: 7\n  known_peers: 20\nlogging: {level: warn}\n";
    let root = tempfile::tempdir().unwrap();
    let search = search(root.path());
    std::fs::write(root.path().join("here/ipfs_config.yaml"), text).unwrap();

    let variables = |name: &str| (name == "IPFS_KIT_SWARM_CONNECTIONS").then(|| "8".to_owned());
    let mut settings = Settings::load(&search, &variables).unwrap();
    let limits = |settings: &Settings| settings.config("/r").unwrap().limits;
    assert_eq!(
        (limits(&settings).connections, limits(&settings).known_peers),
        (8, 20)
    );

    settings.flag("swarm.connections", "--connections", Value::Number(9));
    assert_eq!(limits(&settings).connections, 9);
    let origin = |name: &str| settings.origin(keys::find(name).unwrap()).to_string();
    assert_eq!(origin("swarm.connections"), "--connections");
    assert!(
        origin("swarm.known_peers").ends_with("ipfs_config.yaml:3"),
        "{}",
        origin("swarm.known_peers")
    );
    assert_eq!(origin("role"), "default");

    // The old debug variable, and IPFS_KIT_LOG, which overrides it.
    let old = |name: &str| (name == DEBUG_VARIABLE).then(|| "1".to_owned());
    assert_eq!(
        Settings::load(&search, &old)
            .unwrap()
            .config("/r")
            .unwrap()
            .log
            .level,
        "debug"
    );
    let both = |name: &str| match name {
        DEBUG_VARIABLE => Some("1".to_owned()),
        "IPFS_KIT_LOG" => Some("error".to_owned()),
        _ => None,
    };
    assert_eq!(
        Settings::load(&search, &both)
            .unwrap()
            .config("/r")
            .unwrap()
            .log
            .level,
        "error"
    );

    let bad = |name: &str| (name == "IPFS_KIT_WORKERS").then(|| "many".to_owned());
    let error = Settings::load(&search, &bad).unwrap_err().to_string();
    assert!(
        error.contains("IPFS_KIT_WORKERS") && error.contains("1 to 1024"),
        "{error}"
    );
}

#[test]
fn mistakes_are_named_with_file_line_column_and_what_is_allowed() {
    let read = |text: &str| Settings::read(Path::new("f.yaml"), text);
    for (text, words) in [
        (
            "swarm:\n  connections: many\n",
            "f.yaml:2:16: swarm.connections is 'many', which is not a whole number; \
             allowed: 1 to 100000",
        ),
        (
            "role: king\n",
            "f.yaml:1:7: role is 'king'; \
             allowed: auto, gateway, observer, master, worker or leecher",
        ),
        (
            "swarm:\n  listen:\n    - /ip4/1.2.3.4\n",
            "f.yaml:3:5: swarm.listen cannot be used: invalid address `/ip4/1.2.3.4`",
        ),
        (
            "storage: {segment_size: 2XB}\n",
            "f.yaml:1:25: storage.segment_size is '2XB', which is not a size",
        ),
        (
            "timeouts:\n  api: soon\n",
            "f.yaml:2:8: timeouts.api is 'soon', which is not a duration",
        ),
        ("timeouts: 7\nrole: {a: b\n", "f.yaml:"),
        ("role: [master]\n", "f.yaml:1:7: role is a list"),
        (
            "api: {address: '0.0.0.0'}\n",
            "f.yaml:1:16: api.address cannot be used: invalid address `0.0.0.0`",
        ),
    ] {
        let error = read(text).unwrap_err().to_string();
        assert!(error.starts_with(words), "{text}: {error}");
    }

    let error = Settings::read(Path::new("f.json"), "{\n  \"role\": \"worker\",\n}")
        .unwrap_err()
        .to_string();
    assert!(
        error.starts_with("f.json:3:1: invalid JSON: trailing comma"),
        "{error}"
    );

    let settings = read("swarm:\n  connection: 7\nplugins: []\nrole: worker\n").unwrap();
    let unknown: Vec<String> = settings.unknown.iter().map(ToString::to_string).collect();
    assert_eq!(
        unknown[0],
        "f.yaml:2:3: there is no setting 'swarm.connection'; did you mean 'swarm.connections'?"
    );
    assert_eq!(unknown.len(), 1, "{unknown:?}");
    assert_eq!(settings.without_effect, []);
    assert_eq!(
        settings.config("/r").unwrap().role,
        Some(ipfs_kit_base::Role::Worker)
    );

    // Each is valid alone, but not together.
    let settings = read("import: {hash: sha1, cid_version: 0}").unwrap();
    assert!(
        settings
            .config("/r")
            .unwrap_err()
            .to_string()
            .contains("CID version 1")
    );

    assert!(
        read("role:\nlogging:\n  level: ~\n")
            .unwrap()
            .config("/r")
            .unwrap()
            .role
            .is_none()
    );
}

#[test]
fn names_from_python_package_files_are_known() {
    let read = |text: &str| Settings::read(Path::new("f.yaml"), text);
    let text = "role: worker\nresources:\n  max_memory: 4GB\n  max_storage: 100GB\n\
                cache: {memory_size: 64MB, disk_size: 1GB, disk_path: /tmp/cache}\n\
                timeouts: {api: 30, gateway: 60, peer_connect: 10}\n\
                logging: {level: info, file: kit.log}\n\
                plugins:\n  - name: one\n    path: x\n";
    let settings = read(text).unwrap();
    assert_eq!(settings.unknown, []);
    assert_eq!(settings.without_effect, []);
    assert_eq!(
        settings.config("/r").unwrap().storage.max,
        Some(100_000_000_000)
    );
    assert!(
        settings
            .origin(keys::find("storage.max").unwrap())
            .to_string()
            .ends_with("f.yaml:4")
    );
    assert_eq!(
        read("plugins: {one: {a: 1}, two: {b: 2}}")
            .unwrap()
            .without_effect
            .len(),
        1
    );

    let both = |one, other| {
        read(&format!(
            "storage: {{max: {one}}}\nresources: {{max_storage: {other}}}\n"
        ))
    };
    assert_eq!(
        both("2GB", "2000MB")
            .unwrap()
            .config("/r")
            .unwrap()
            .storage
            .max,
        Some(2_000_000_000)
    );
    let error = both("2GB", "3GB").unwrap_err().to_string();
    assert!(
        error.starts_with("f.yaml:2:13: resources.max_storage is ") && error.contains("line 1"),
        "{error}"
    );

    let key = keys::find("resources.max_storage").unwrap();
    assert_eq!(key.name, "storage.max");
    let set = |text| set(Path::new("f.yaml"), text, key, "3GB").unwrap();
    assert_eq!(
        set("resources:\n  max_storage: 2GB\n"),
        "resources:\n  max_storage: 3GB\n"
    );
    assert_eq!(
        set("role: worker\n"),
        "role: worker\nstorage:\n  max: 3GB\n"
    );
}

#[test]
fn written_settings_round_trip() {
    let set = |name: &str| match name {
        "IPFS_KIT_SWARM_LISTEN" => Some("/ip4/0.0.0.0/tcp/1,/ip4/0.0.0.0/udp/1/quic-v1".to_owned()),
        "IPFS_KIT_IMPORT_CID_VERSION" => Some("1".to_owned()),
        "IPFS_KIT_IMPORT_RAW_LEAVES" => Some("false".to_owned()),
        "IPFS_KIT_CLUSTER_TOKEN_FILE" => Some("~/a: token #1".to_owned()),
        "IPFS_KIT_STORAGE_GC_INTERVAL" => Some("0".to_owned()),
        "IPFS_KIT_STORAGE_MAX" => Some("1.5GB".to_owned()),
        _ => None,
    };
    let root = tempfile::tempdir().unwrap();
    let mut settings = Settings::load(&search(root.path()), &set).unwrap();
    settings.flag("role", "--role", Value::Text("worker".into()));
    let all = |settings: &Settings| -> Vec<String> {
        let config = settings.config("/r").unwrap();
        KEYS.iter().map(|key| key.shown(&config)).collect()
    };

    for name in ["f.yaml", "f.json"] {
        let (text, saved) = settings.written(Path::new(name)).unwrap();
        assert_eq!((saved.len(), saved[0]), (7, "swarm.listen"));
        assert_eq!(
            all(&Settings::read(Path::new(name), &text).unwrap()),
            all(&settings),
            "{text}"
        );

        let (text, _) = Settings::default().written(Path::new(name)).unwrap();
        assert_eq!(
            all(&Settings::read(Path::new(name), &text).unwrap()),
            all(&Settings::default()),
            "{text}"
        );
    }
}

#[test]
fn commas_in_the_items_of_a_list_are_written() {
    let path = Path::new("f.yaml");
    let settings = Settings::read(
        path,
        "tasks:\n  handlers:\n    - thumb=/bin/convert scale=1,fps=1\n",
    )
    .unwrap();

    let (text, _) = settings.written(path).unwrap();
    assert_eq!(
        Settings::read(path, &text).unwrap().assignments[0].value,
        settings.assignments[0].value,
        "{text}"
    );
}

#[test]
fn a_value_is_checked_before_it_is_written() {
    let key = keys::find("swarm.connections").unwrap();
    let text = "role: worker # mine\n";
    let path = Path::new("f.yaml");

    assert_eq!(
        set(path, text, key, "70").unwrap(),
        "role: worker # mine\nswarm:\n  connections: 70\n"
    );
    assert!(
        set(path, text, key, "0")
            .unwrap_err()
            .to_string()
            .contains("1 to 100000")
    );

    let listen = keys::find("swarm.listen").unwrap();
    let two = set(
        path,
        text,
        listen,
        "/ip4/0.0.0.0/tcp/1,/ip4/0.0.0.0/udp/1/quic-v1",
    )
    .unwrap();
    assert!(
        two.ends_with("listen: [/ip4/0.0.0.0/tcp/1, /ip4/0.0.0.0/udp/1/quic-v1]\n"),
        "{two}"
    );

    // Found by fuzzing: a YAML text in a .json file was edited as JSON.
    let yaml = "# c\nrole: worker\nlogging: # few\n";
    assert!(
        set(Path::new("f.json"), yaml, key, "70")
            .unwrap_err()
            .to_string()
            .contains("invalid JSON")
    );

    let json = set(Path::new("f.json"), "", key, "70").unwrap();
    assert_eq!(json, "{\n  \"swarm\": {\"connections\": 70}\n}\n");
}
