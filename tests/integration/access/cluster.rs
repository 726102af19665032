//! Tokens for the whole cluster, and the first token.

use std::{fs, path::Path};

use super::{REQUIRED, begin, call, expect, local, start, try_start};
use crate::common::{Daemon, Start, eventually, until};

const FIRST_FILE: &str = "IPFS_KIT_API_FIRST_TOKEN_FILE";

fn status(daemon: &Daemon, token: &str) -> u16 {
    call(daemon, token, "POST /api/v0/id", "").0
}

fn await_status(daemon: &Daemon, token: &str, wanted: u16) {
    until(&format!("the token gets {wanted}"), || {
        status(daemon, token) == wanted
    });
}

/// Starts a member. The join token is created through the socket, which needs no API token.
pub(super) fn join(master: &Daemon, role: &str, env: &[(&str, &str)]) -> Daemon {
    let create = format!("cluster token create --role {role} --format json");
    let reply = local(&master.repo, &create).unwrap();
    let reply: serde_json::Value = serde_json::from_str(&reply).unwrap();

    let address = master.address();
    let start = Start {
        join: Some((&address, reply["token"].as_str().unwrap(), role)),
        namespace: "access",
        env: env.into(),
        ..Start::default()
    };
    Daemon::start(&master.repo.with_file_name(role), &start)
}

fn write_secret(file: &Path) -> String {
    let secret = local(&file.with_file_name("no-repo"), "auth secret").unwrap();
    fs::write(file, format!("{secret}\n")).unwrap();
    secret
}

#[test]
fn every_member_accepts_a_token_of_the_cluster_until_it_is_revoked() {
    let folder = tempfile::tempdir().unwrap();
    let master = start(folder.path(), &[REQUIRED]);
    let create = |on: &Daemon, name: &str| {
        local(
            &on.repo,
            &format!("auth create {name} --scope read --cluster"),
        )
    };
    assert!(create(&master, "ci").unwrap_err().contains("cluster"));

    local(&master.repo, "cluster init").unwrap();
    let [worker, leecher] = ["worker", "leecher"].map(|role| join(&master, role, &[REQUIRED]));

    let kept = eventually("the cluster has tables", || create(&master, "kept").ok());
    assert_eq!(status(&worker, &kept), 200);

    let ci = create(&master, "ci").unwrap();
    for member in [&master, &worker, &leecher] {
        assert_eq!(
            [
                status(member, &ci),
                call(member, &ci, "POST /api/v0/repo/gc", "").0
            ],
            [200, 403]
        );
        assert_eq!(
            local(&member.repo, "auth list")
                .unwrap()
                .matches("for the whole cluster")
                .count(),
            2
        );
        assert!(
            local(&member.repo, "auth create ci --scope read")
                .unwrap_err()
                .contains("exists")
        );
    }

    assert!(
        create(&master, "ci")
            .unwrap_err()
            .contains("has a token named 'ci'")
    );
    assert!(create(&worker, "own").unwrap_err().contains("master"));
    assert!(
        local(&worker.repo, "auth revoke ci")
            .unwrap_err()
            .contains("master")
    );

    let mut stream = begin(
        &worker,
        "POST /api/v0/pubsub/sub?arg=udG9waWM",
        &format!("Authorization: Bearer {ci}"),
    );
    expect(&mut stream, "200 OK");
    local(&master.repo, "auth revoke ci").unwrap();
    assert_eq!(status(&master, &ci), 401);
    expect(&mut stream, "revoked");
    await_status(&leecher, &ci, 401);

    local(&leecher.repo, "cluster leave").unwrap();
    await_status(&leecher, &kept, 401);

    master.kill();
    assert_eq!(
        [status(&worker, &ci), status(&worker, &kept)],
        [503, 200],
        "without a leader the last copy counts"
    );
}

#[test]
#[ignore = "slow; .ci/run long runs it"]
fn the_first_token_spreads_and_stays_revoked_until_its_file_changes() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("token");
    let first = write_secret(&file);
    let env = [REQUIRED, (FIRST_FILE, file.to_str().unwrap())];
    let master = start(folder.path(), &env);

    assert!(
        local(&master.repo, "auth revoke first")
            .unwrap_err()
            .contains("api.first_token_file")
    );

    assert_eq!(
        call(&master, &first, "POST /api/v2/cluster/init", "{}").0,
        200
    );
    assert_eq!(status(&master, &first), 200);
    await_status(&join(&master, "worker", &[REQUIRED]), &first, 200);

    assert_eq!(
        call(
            &master,
            &first,
            "POST /api/v2/auth/tokens/revoke",
            r#"{"name": "first"}"#
        )
        .0,
        200
    );

    master.kill();
    let master = start(folder.path(), &env);
    assert_ne!(status(&master, &first), 200);
    await_status(&master, &first, 401);

    master.kill();
    let second = write_secret(&file);
    await_status(&start(folder.path(), &env), &second, 200);
}

#[test]
fn the_file_of_the_first_token_may_be_utf16_but_no_password() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("token");
    let secret = write_secret(&file);
    let env = [REQUIRED, (FIRST_FILE, file.to_str().unwrap())];

    fs::write(
        &file,
        Vec::from_iter(
            format!("\u{feff}{secret}\r\n")
                .encode_utf16()
                .flat_map(u16::to_le_bytes),
        ),
    )
    .unwrap();
    assert_eq!(status(&start(folder.path(), &env), &secret), 200);

    fs::write(&file, "ipka_hunter2").unwrap();
    let refusal = try_start(folder.path(), &env).err().unwrap();
    assert!(
        refusal.contains("auth secret") && !refusal.contains("hunter2"),
        "{refusal}"
    );

    let refusal = try_start(folder.path(), &[(FIRST_FILE, &secret)])
        .err()
        .unwrap();
    assert!(
        refusal.contains("api.first_token_file") && !refusal.contains(&secret),
        "{refusal}"
    );
}
