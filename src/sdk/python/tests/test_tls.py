"""A node that requires TLS and a token."""

import subprocess
from types import SimpleNamespace

import pytest
from support import Node, program, reserved_address

import xcron

NEW = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2"
CERTIFICATES = [
    # Python refuses a CA without keyUsage.
    f"{NEW} -subj /CN=ca -keyout ca.key -out ca.pem -addext keyUsage=critical,keyCertSign",
    f"{NEW} -subj /CN=node -keyout node.key -out node.pem -CA ca.pem -CAkey ca.key"
    " -addext basicConstraints=CA:FALSE -addext subjectAltName=IP:127.0.0.1",
]


@pytest.fixture(scope="module")
def secure(tmp_path_factory):
    folder = tmp_path_factory.mktemp("tls")
    for command in CERTIFICATES:
        subprocess.run(command.split(), cwd=folder, check=True, capture_output=True)
    options = ["--require-token", "--tls-cert-file", folder / "node.pem", "--tls-key-file", folder / "node.key"]
    with reserved_address() as address:
        node = Node(folder / "node", address, *options)
        try:
            node.url = f"https://{address}"
            node.wait_until_ready()
            command = [program(), "token", "operator", "--secret-file", folder / "node/data/secret"]
            yield SimpleNamespace(url=node.url, ca=folder / "ca.pem", token=subprocess.check_output(command, text=True))
        finally:
            node.kill()


def test_a_token_and_a_ca_file_give_access(connect, secure):
    assert connect(secure.url, token=secure.token, ca_file=secure.ca).get_secrets("shop")


def test_the_ca_file_comes_from_the_environment(connect, secure, monkeypatch):
    monkeypatch.setenv("XCRON_CA_FILE", str(secure.ca))
    with pytest.raises(xcron.RejectedError, match="unauthorised"):
        connect(secure.url).get_secrets("shop")


def test_nothing_is_sent_to_an_untrusted_node(connect, secure):
    with pytest.raises(xcron.NotSentError, match="CERTIFICATE_VERIFY_FAILED"):
        connect(secure.url, token=secure.token, retries=0).run_task("a")
