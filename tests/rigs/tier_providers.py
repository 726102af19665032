#!/usr/bin/env python3
"""What S3 providers need of a tier: retries, credentials, options and errors. Uses Garage, MinIO and mocks on loopback.

tier_providers.py [CHECK…]
"""

import base64
import hashlib
import json
import os
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

from garage import KEY, KEY_ID, KIT, MIB, SECRET, Bucket, Garage, Node, free_ports, random_file, scope
from s3_mocks import Answer, Exchange, Filter, Mock
from s3_servers import Minio
from tier_steps import DIGESTS, alerts, passes, reads

RIGHT = f"aws_access_key_id = {KEY_ID}\naws_secret_access_key = {SECRET}\n"
WRONG = RIGHT.replace(SECRET, "wrong")
NO_KEY = dict.fromkeys(KEY, "")
NEVER = "2999-01-01T00:00:00Z"


def tier_add(server: Bucket | Mock, flags: str = "--region garage") -> str:
    bucket = server.behind.bucket if isinstance(server, Mock) else server.bucket
    return f"tier add cold s3://{bucket}/{Path.cwd().name} --endpoint {server.endpoint} {flags}"


def archive(node: Node, size: int = 9999) -> str:
    digest = random_file(f"{node.name}.in", size)
    cid = node.ok(f"add -Q {node.name}.in")
    DIGESTS[cid] = digest
    node.ok(f"tier archive {cid}")
    return cid


def minio_node(name: str = "node") -> Node:
    return Node(name, tier_ca_file=MINIO.ca_file)


def gets_pack(exchange: Exchange) -> bool:
    return exchange.command == "GET" and exchange.path.endswith(".car")


def puts_pack(exchange: Exchange) -> bool:
    return exchange.command == "PUT" and exchange.path.endswith(".car")


def has_checksum(exchange: Exchange) -> bool:
    return "x-amz-checksum-sha256" in exchange.headers


def retries_outlast_a_timeout() -> None:
    def survives(name: str, matches: Filter, fault: Answer, size: int = 9999) -> None:
        mock = Mock(GARAGE)
        matched = mock.intercept(matches, fault, once=True)
        node = Node(name).add_tier(mock.address)
        reads(node, archive(node, size))
        assert len(matched) > 1 and matched[0].path == matched[1].path, "no request was repeated"

    cases: dict[str, tuple[Any, ...]] = {
        "slow-upload": (puts_pack, Exchange.time_out_slowly, 63 * MIB),
        "stalled-get": (gets_pack, Exchange.stall),
        "stalled-body": (gets_pack, Exchange.stall_in_body),
        "stalled-listing": (lambda exchange: "list-type" in exchange.path, Exchange.stall_in_body),
        "stalled-delete": (lambda exchange: exchange.command == "DELETE", Exchange.stall),
        "stalled-conditional-put": (lambda exchange: exchange.command == "PUT" and "if-" in str(exchange.headers), Exchange.stall),
        "late-500": (puts_pack, Exchange.fail_late),
        "request-timeout": (puts_pack, lambda exchange: exchange.refuse(400, "RequestTimeout")),
    }
    with ThreadPoolExecutor(len(cases)) as pool:
        runs = {name: pool.submit(survives, name, *case) for name, case in cases.items()}
    failures = [f"{name}: {run.exception()}" for name, run in runs.items() if run.exception()]
    assert not failures, "\n".join(failures)


def lasting_failures_end_after_few_requests() -> None:
    mock = Mock(GARAGE)
    node = Node("node").add_tier(mock.address)
    node.fails(f"tier add other s3://bucket --endpoint http://127.0.0.1:{free_ports(1)[0]}", "refused")

    Path("file").write_text("text")
    cid = node.ok("add -Q file")
    for status, code, count in [(501, "NotImplemented", 1), (500, "InternalError", 5), (400, "RequestTimeout", 5)]:
        matched = mock.intercept(puts_pack, lambda exchange, status=status, code=code: exchange.refuse(status, code))
        node.fails(f"tier archive {cid}", code)
        assert len(matched) == count, (code, len(matched))


def key_files_are_read_in_each_form() -> None:
    node = Node("node")
    line = tier_add(GARAGE, "--region garage --credentials-file key")
    table = f"\ufeffAccess key ID,Secret access key\r\n{KEY_ID},{SECRET}\r\n"
    for text in [
        WRONG + RIGHT,
        f"[default]\n{RIGHT}[work]\n{WRONG}",
        table,
        table.replace(",", ";"),
        f'User name,Password,Access key ID,Secret access key,Console login link\nme,"a,b",{KEY_ID},{SECRET},link\n',
    ]:
        Path("key").write_text(text)
        node.ok(line)

    for text, words in [(table + "id,secret", "has 2 keys"), (f"[work]\n{RIGHT}", "--profile"), (RIGHT + "\n" * MIB, "64 KiB")]:
        Path("key").write_text(text)
        node.fails(line, words)


def profiles_give_the_key_and_the_region() -> None:
    Path(".aws").mkdir()
    Path(".aws/credentials").write_text(f"[default]\n{WRONG}[work]\n{RIGHT}[work2]\n{WRONG}")
    Path(".aws/config").write_text("[default]\nregion = other\n[profile work]\nregion = garage\n")
    for name, flags, variables in [
        ("variable", "", NO_KEY | {"AWS_PROFILE": "work"}),
        ("file", "--credentials-file .aws/credentials", {"AWS_PROFILE": "work"}),
        ("flag", "--profile work", {"AWS_PROFILE": "work2", "AWS_SECRET_ACCESS_KEY": "wrong"}),
        ("region", "", {"AWS_REGION": "garage", "AWS_DEFAULT_REGION": "other", "AWS_PROFILE": "default"}),
    ]:
        node = Node(name)
        node.env |= variables | {"HOME": os.getcwd()}
        assert node.json(tier_add(GARAGE, flags))["region"] == "garage", name
        reads(node, archive(node))
    node.fails(tier_add(GARAGE, "--profile absent"), "in [absent]")


def a_later_environment_does_not_change_a_tier() -> None:
    """IPFS_KIT_OLD_BIN may name a release that adds the tier."""
    mock = Mock(Minio(MINIO_SITE_REGION=""))
    Path("key").write_text(f"[default]\n{RIGHT}[work]\n{WRONG}")
    line = tier_add(mock, "--credentials-file key")
    node = Node("node", os.environ.get("IPFS_KIT_OLD_BIN", KIT))
    node.ok(line)
    cid = archive(node)

    node.program = KIT
    node.env |= {"AWS_REGION": "eu-west-1", "AWS_PROFILE": "work"}
    reads(node, cid, archive(node))
    node.ok(line)
    assert all("/us-east-1/s3/" in exchange.headers["authorization"] for exchange in mock.seen)


def services_give_temporary_keys() -> None:
    role = {"AccessKeyId": KEY_ID, "SecretAccessKey": SECRET, "Token": "session", "SessionToken": "session", "Expiration": NEVER}
    xml = "".join(f"<{name}>{value}</{name}>" for name, value in role.items())
    for name in ("Credentials", "AssumeRoleWithWebIdentityResult", "AssumeRoleWithWebIdentityResponse"):
        xml = f"<{name}>{xml}</{name}>"

    front = Mock(GARAGE)
    service = Mock(GARAGE)
    node = Node("node").add_tier(front.address)
    cid = archive(node)
    Path("token").write_text("proof")
    plain = node.env | NO_KEY
    identity = {"AWS_ENDPOINT_URL_STS": service.endpoint, "AWS_WEB_IDENTITY_TOKEN_FILE": "token", "AWS_ROLE_ARN": "role"}
    container = {"AWS_CONTAINER_CREDENTIALS_FULL_URI": f"{service.endpoint}/key"}
    for variables, path, authorization in [
        (identity, "WebIdentityToken=proof", None),
        (container | {"AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE": "token"}, "/key", "proof"),
        (container | {"AWS_CONTAINER_AUTHORIZATION_TOKEN": "fixed"}, "/key", "fixed"),
        (container, "/key", None),
    ]:
        node.env = plain | variables
        service.answer = lambda exchange: exchange.refuse(404, "NoSuchKey", SECRET)
        node.fails(f"cat {cid}", "has no credentials")
        service.answer = lambda exchange: exchange.reply(200, json.dumps(SECRET).encode())
        node.fails(f"cat {cid}", "returned no key")
        assert "tier-damaged" not in alerts(node)

        service.seen.clear()
        service.answer = lambda exchange: exchange.reply(200, (xml if exchange.command == "POST" else json.dumps(role)).encode())
        reads(node, cid)
        [asked] = service.seen
        assert asked.path.endswith(path) and asked.headers["authorization"] == authorization, variables
        assert front.seen[-1].headers["x-amz-security-token"] == "session"

    node.env = plain | identity | {"AWS_WEB_IDENTITY_TOKEN_FILE": "absent"}
    node.fails(f"cat {cid}", "cannot read the token file 'absent'")


def errors_name_their_cause() -> None:
    node = Node("node")
    node.fails(tier_add(MINIO), "tier.ca_file")
    node.fails(tier_add(GARAGE, ""), "--region garage")
    minio_node("trusting").fails(tier_add(MINIO, "--region other"), "--region garage")

    mock = Mock(GARAGE)
    cid = archive(node.add_tier(mock.address))
    mock.intercept(gets_pack, lambda exchange: exchange.refuse(301, "PermanentRedirect", "", {"x-amz-bucket-region": "eu-west-1"}))
    node.fails(f"cat {cid}", "--region eu-west-1")
    mock.intercept(gets_pack, lambda exchange: exchange.refuse(400, "KMS.DisabledException"))
    node.fails(f"cat {cid}", "KMS key")

    mock.answer = Exchange.forward
    node.start()
    mock.intercept(gets_pack, lambda exchange: exchange.refuse(403, "InvalidObjectState"))
    node.fails(f"--offline cat {cid}", "Glacier")
    assert alerts(node) == ["tier-damaged"]


def checksums_are_sent_unless_the_server_refuses_them() -> None:
    mock = Mock(GARAGE)
    node = Node("node")
    mock.intercept(has_checksum, lambda exchange: exchange.refuse(501, "NotImplemented"))
    assert not node.json(tier_add(mock))["checksums"]
    reads(node, archive(node))

    message = "Content-MD5 OR x-amz-checksum- HTTP header is required for Put Object requests with Object Lock parameters"
    mock.intercept(
        lambda exchange: exchange.command == "PUT" and not has_checksum(exchange),
        lambda exchange: exchange.refuse(400, "InvalidRequest", message),
    )
    Path("file").write_text("text")
    node.fails(f"tier archive {node.ok('add -Q file')}", "Object Lock, which needs checksums")
    assert node.json(tier_add(mock))["checksums"]
    reads(node, archive(node))


def warns(node: Node, line: str) -> bool:
    done = node.run(line)
    assert done.returncode == 0, done.stderr
    return b"no space without a lifecycle rule" in done.stderr


def configure(bucket: Bucket, topic: str, xml: str) -> None:
    digest = base64.b64encode(hashlib.md5(xml.encode()).digest()).decode()
    response = bucket.send("PUT", "", xml.encode(), f"{topic}=", {"content-md5": digest})
    assert response.status == 200, response.read()


def stored(bucket: Bucket, folder: str, header: str, ending: str) -> set[str | None]:
    """The values of a header among a node's objects."""
    return {bucket.call("HEAD", key).getheader(header) for key in bucket.objects(f"{Path.cwd().name}/{folder}", ending)}


def versioning_and_object_lock_work_with_a_warning() -> None:
    bucket = MINIO.new_bucket()
    early = minio_node("early")
    assert not warns(early, tier_add(bucket)) and not warns(Node("garage"), tier_add(GARAGE))
    early.ok(f"pin rm {archive(early)}")
    configure(bucket, "versioning", "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>")
    assert warns(early, "repo gc")

    bucket.bucket = "locked"
    assert bucket.send("PUT", "", None, "", {"x-amz-bucket-object-lock-enabled": "true"}).status == 200
    rule = "<Rule><DefaultRetention><Mode>COMPLIANCE</Mode><Days>1</Days></DefaultRetention></Rule>"
    configure(
        bucket, "object-lock", f"<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled>{rule}</ObjectLockConfiguration>"
    )
    node = minio_node()
    assert warns(node, tier_add(bucket)) and warns(node, "tier ls")
    reads(node, archive(node))
    assert stored(bucket, "", "x-amz-object-lock-mode", ".car") == {"COMPLIANCE"}

    node.start()
    for line in ("tier restore --all", "repo gc", "tier rm cold"):
        assert warns(node, line), line
    assert node.log().count("lifecycle rule") == 1


def class_and_encryption_cover_uploads_and_copies() -> None:
    old = minio_node("old")
    old.ok(tier_add(MINIO, "--region garage --sse AES256"))
    cid = archive(old)
    assert stored(MINIO, "", "x-amz-server-side-encryption", "") == {"AES256"}

    node = minio_node()
    first = node.json(tier_add(MINIO, "--region garage --sse-kms-key tier --storage-class reduced_redundancy"))
    assert node.json(tier_add(MINIO, "")) == first
    node.ok("tier recover cold")
    reads(node, cid, archive(node))
    assert stored(MINIO, first["folder"], "x-amz-server-side-encryption", "") == {"aws:kms"}
    assert stored(MINIO, first["folder"], "x-amz-storage-class", ".car") == {"REDUCED_REDUNDANCY"}
    assert stored(MINIO, first["folder"], "x-amz-storage-class", ".index") == {None}

    node.fails(tier_add(MINIO, "--sse-kms-key absent"), "KMS key")
    node.fails(tier_add(MINIO, "--storage-class STANDARD_IA"), "check `--storage-class`")
    plain = node.json(tier_add(MINIO, "--sse none --storage-class none"))
    assert [plain[key] for key in ("sse", "sse_kms_key", "storage_class")] == [None] * 3


def wrong_and_ignored_options_are_refused() -> None:
    node = Node("node")
    for flags, words in [
        ("--sse AES256", "ignores server-side encryption"),
        ("--storage-class STANDARD_IA", "ignores the storage class"),
        ("--storage-class glacier", "no instant access"),
        ("--storage-class DEEP_ARCHIVE", "no instant access"),
        ("--sse rot13", "invalid `--sse`"),
        ("--sse AES256 --sse-kms-key tier", "needs `--sse aws:kms`"),
        ("--virtual-hosts", "host name"),
        (f"--proxy http://me:{SECRET}@{GARAGE.address}", "without a user"),
    ]:
        node.fails(tier_add(GARAGE, f"--region garage {flags}"), words)
    assert not node.json("tier ls")["tiers"] and not GARAGE.objects(node.prefix, "")


def virtual_hosts_work_through_a_proxy() -> None:
    proxy = Mock(MINIO, Exchange.tunnel)
    node = minio_node()
    node.ok(tier_add(MINIO).replace("127.0.0.1", "localhost") + f" --virtual-hosts --proxy {proxy.endpoint}")
    cid = archive(node)
    reads(node, cid)
    assert MINIO.objects(node.prefix)
    assert {exchange.path for exchange in proxy.seen} == {MINIO.address.replace("127.0.0.1", "bucket.localhost")}

    proxy.answer = lambda exchange: exchange.reply(407, b"")
    node.fails(f"cat {cid}", f"the proxy {proxy.endpoint}")


CHECKS = [
    retries_outlast_a_timeout,
    lasting_failures_end_after_few_requests,
    key_files_are_read_in_each_form,
    profiles_give_the_key_and_the_region,
    a_later_environment_does_not_change_a_tier,
    services_give_temporary_keys,
    errors_name_their_cause,
    checksums_are_sent_unless_the_server_refuses_them,
    versioning_and_object_lock_work_with_a_warning,
    class_and_encryption_cover_uploads_and_copies,
    wrong_and_ignored_options_are_refused,
    virtual_hosts_work_through_a_proxy,
]

if __name__ == "__main__":
    with scope():
        GARAGE = Garage()
        MINIO = Minio(has_tls=True, MINIO_DOMAIN="localhost", MINIO_KMS_SECRET_KEY=f"tier:{base64.b64encode(os.urandom(32)).decode()}")
        results = [passes(check) for check in CHECKS if any(word in check.__name__ for word in sys.argv[1:] or [""])]
    print(f"S3 providers: {results.count(True)} passed, {results.count(False)} failed")
    sys.exit(not results or not all(results))
