"""The recipe for single sign-on, with nginx, oauth2-proxy and an OpenID provider."""

import json
import re
import ssl
from pathlib import Path

import httpx
from lab import DEPLOY, ROOT, TOOLS, XCRON, eventually, listening, sh

ORIGIN = {"origin": "https://localhost"}


def start(spawn):
    sh(f"{XCRON} setup 127.0.0.1 --directory etc --data data --backup none")
    sh(f"cp {ROOT}/tests/deployed/provider.mjs {TOOLS}")
    spawn("node", f"{XCRON} serve --config etc/node.toml --sign-on-tokens operators --trusted-proxies 127.0.0.1 --audit-writes")
    eventually(lambda: sh(f"{XCRON} task create --id t --after 1h --to https://shop.example/"))
    own = {
        "OPERATORS_TOKEN": sh(f"{XCRON} token create operators --scope operate").strip(),
        "VIEWERS_TOKEN": sh(f"{XCRON} token create viewers --scope read").strip(),
        "xcron.example.com": "localhost",
        "https://login.example.com": "http://127.0.0.1:4190",
        "10.0.0.": "127.0.0.",
        "/etc/nginx/xcron": f"{ROOT}/tests/certificates/node",
        "/etc/xcron": "etc",
    }
    for file in (DEPLOY / "sign-on").iterdir():
        Path(file.name).write_text(re.sub("|".join(map(re.escape, own)), lambda found: own[found[0]], file.read_text()))
    paths = "".join(f"{kind}_temp_path t; " for kind in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi"))
    Path("main.conf").write_text(f"daemon off; user root; pid pid; events {{}} http {{ access_log off; {paths} include nginx.conf; }}")
    spawn("provider", f"node {TOOLS}/provider.mjs")
    listening("127.0.0.1", 4190)
    spawn("proxy", "oauth2-proxy --config oauth2-proxy.cfg", OAUTH2_PROXY_CLIENT_SECRET="secret", OAUTH2_PROXY_COOKIE_SECRET="c" * 32)
    spawn("nginx", "nginx -p $PWD -e stderr -c main.conf")
    listening("127.0.0.1", 4180)
    listening("127.0.0.1", 443)


def sign_in(group):
    tls = ssl.create_default_context(cafile=ROOT / "tests/certificates/ca.pem")
    browser = httpx.Client(base_url="https://localhost", verify=tls, follow_redirects=True, headers={"accept": "text/html"})
    page = browser.get("/tasks/t")
    assert page.url.port == 4190
    page = browser.post(page.url, data={"prompt": "login", "login": group, "password": "x"})
    return browser, browser.post(page.url, data={"prompt": "consent"})


def test_groups_decide_the_rights_and_the_log_names_the_person(spawn):
    start(spawn)
    (operator, page), (viewer, _), (_, refused) = map(sign_in, ["xcron-operators", "xcron-viewers", "xcron-operators-2"])
    assert (page.status_code, page.url.path, refused.status_code) == (200, "/tasks/t", 403)
    claims = {"xcron-person": "boss", "x-auth-request-groups": "xcron-operators", **ORIGIN}
    assert viewer.get("/v1/tasks/t").status_code == 200
    assert viewer.delete("/v1/tasks/t", headers=claims).status_code == 403
    assert operator.delete("/v1/tasks/t", headers={"origin": "https://localhost.example"}).status_code == 403

    assert operator.post("/v1/tasks/t/pause", headers=claims).status_code == 200
    fields = dict(re.findall(r'name="(\w+)" value="([^"]*)"', re.search(r'(?s)id="act".*?</form>', page.text)[0]))
    assert operator.post("/tasks/t", data=fields | {"do": "resume"}, headers=claims).status_code == 200
    assert not json.loads(sh(f"{XCRON} task show t -o json"))["paused"]
    eventually(lambda: "operators (xcron-operators@example.com)" in sh("cat data/audit*"))
    assert not re.search("boss|viewers@", sh("cat data/audit*"))
