"""Runs containers without a runtime, and the pods of an API server without a kubelet."""

import base64
import json
import re
import shlex
import urllib.request
from contextlib import suppress
from pathlib import Path

from lab import network, publish, sh

USER = 65532
# A pod with this image stays pending.
MISSING_IMAGE = "missing"


def volume(name, files=None):
    sh(f"install -d -g {USER} -m 2775 {name}")
    for file, text in (files or {}).items():
        sh(f"install -g {USER} -m 440 /dev/stdin {name}/{file}", input=text)
    return Path(name).resolve()


class Container:
    def __init__(self, image, variables, mounts):
        (self.files, self.config), self.variables, self.mounts = image, variables, mounts
        self.address, self.network = network()

    def prefix(self):
        mounts = {"/proc": "/proc", "/dev": "/dev", "/etc/hosts": "/run/hosts", **self.mounts}
        steps = [f"mount --bind -o ro {self.files} {self.files}"] + [f"mount --rbind {own} {self.files}{at}" for at, own in mounts.items()]
        user = f"setpriv --reuid {USER} --regid {USER} --groups {USER} --no-new-privs"
        enter = f'{"; ".join(steps)}; exec chroot {self.files} {user} env -i "$@"'
        variables = [*self.config["Env"], *map("=".join, self.variables.items())]
        return ["nsenter", f"--net={self.network}", "unshare", "-m", "sh", "-ec", enter, "-", *variables]

    def command(self, entrypoint=None, arguments=None):
        return self.prefix() + (entrypoint or self.config["Entrypoint"]) + (arguments or ([] if entrypoint else self.config["Cmd"]))

    def run(self, line):
        return sh(line, *self.prefix())


def secret(name):
    data = json.loads(sh(f"kubectl get secret {name} -o json"))["data"]
    return {key: base64.b64decode(value).decode() for key, value in data.items()}


class Pod(Container):
    def __init__(self, image, spawn, pod):
        super().__init__(image, {}, {})
        self.name, self.spec, self.spawn = pod["metadata"]["name"], pod["spec"], spawn
        (self.container,) = self.spec["containers"]
        fields = {"metadata.name": self.name, "metadata.namespace": "default", "status.podIP": self.address}
        # Stands in for the scheduler, at whose binding Kubernetes copies the machine's zone to the pod.
        fields["metadata.labels['topology.kubernetes.io/zone']"] = f"zone-{self.name[-1]}"
        for source in self.container.get("envFrom", []):
            self.variables |= secret(source["secretRef"]["name"])
        for entry in self.container["env"]:
            match entry.get("valueFrom"):
                case {"fieldRef": {"fieldPath": path}}:
                    value = fields[path]
                case {"configMapKeyRef": {"name": name, "key": key}}:
                    value = sh(f"kubectl get configmap {name} -o jsonpath={{.data.{key}}}")
                case _:
                    value = entry.get("value", "")
            self.variables[entry["name"]] = re.sub(r"\$\((\w+)\)", lambda name: self.variables[name[1]], value)
        for mount in self.container["volumeMounts"]:
            (own,) = (own for own in self.spec["volumes"] if own["name"] == mount["name"])
            sources = own.get("projected", {}).get("sources", [])
            name = own.get("persistentVolumeClaim", {}).get("claimName", f"{self.address}-{own['name']}")
            self.mounts[mount["mountPath"]] = volume(name, {k: v for source in sources for k, v in secret(source["secret"]["name"]).items()})
        self.process, self.status, self.starts = None, ("Pending", False), 0

    def poll(self):
        if not self.process or (self.process.poll() is not None and self.spec["restartPolicy"] == "Always"):
            self.process = self.spawn(self.name, self.command(self.container.get("command"), self.container.get("args")))
            self.starts += 1
        code = self.process.poll() if self.spec["restartPolicy"] == "Never" else None
        phase, is_ready = {None: "Running", 0: "Succeeded"}.get(code, "Failed"), code is None and self.passes("readinessProbe")
        if (phase, is_ready) != self.status:
            now = sh("date -u +%FT%TZ").strip()
            patch = {"status": {"phase": phase, "conditions": [{"type": "Ready", "status": str(is_ready), "lastTransitionTime": now}]}}
            # It may just have been deleted.
            with suppress(AssertionError):
                sh(f"kubectl patch pod {self.name} --subresource status -p {shlex.quote(json.dumps(patch))}")
                self.status = phase, is_ready

    def passes(self, probe):
        if probe not in self.container:
            return True
        get = self.container[probe]["httpGet"]
        (port,) = (port["containerPort"] for port in self.container["ports"] if port["name"] == get["port"])
        with suppress(OSError), urllib.request.urlopen(f"http://{self.address}:{port}{get['path']}", timeout=2):
            return True
        return False


class Pods:
    def __init__(self, image, spawn):
        self.image, self.spawn, self.running = image, spawn, {}

    def __getitem__(self, prefix):
        found = [pod for pod in list(self.running.values()) if pod.name.startswith(prefix)]
        assert found, prefix
        return found[-1]

    def follow(self, stop):
        while not stop.wait(1):
            wanted = {pod["metadata"]["uid"]: pod for pod in json.loads(sh("kubectl get pods -o json"))["items"]}
            wanted = {uid: pod for uid, pod in wanted.items() if pod["spec"]["containers"][0]["image"] != MISSING_IMAGE}
            for uid in self.running.keys() - wanted.keys():
                self.running[uid].process.stop()
                del self.running[uid]
            for uid in wanted.keys() - self.running.keys():
                self.running[uid] = Pod(self.image, self.spawn, wanted[uid])
            nodes = [pod for pod in self.running.values() if "subdomain" in pod.spec]
            names = [(pod.address, f"{pod.name}.{pod.spec['subdomain']}{rest}") for pod in nodes for rest in ("", ".default.svc")]
            publish(names + [(pod.address, "xcron.default.svc") for pod in nodes if pod.status[1]])
            for pod in self.running.values():
                pod.poll()
