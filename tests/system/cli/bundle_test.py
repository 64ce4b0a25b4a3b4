"""`kho debug bundle` saves status, map, versions and configuration in a private file, without keys,
values or passwords. It changes nothing, and works if no node responds."""

import base64
import json
import os
import re

from harness import KHO, Cluster, check, done, path, run

SECRETS = ("planted-key", "planted-value", "planted-password", "planted-url-password")

cluster = Cluster()
cluster.kho("put", "records", SECRETS[0], SECRETS[1])
seeds = cluster.kho("local", "status", "--json").json()["cluster"]
before = cluster.kho("cluster", "map", "--json").json()
with open(path("password"), "w") as file:
    file.write(SECRETS[2] + "\n")
with open(path("kho.conf"), "w") as file:
    file.write("cluster = %s\netcd = http://me:%s@127.0.0.1:1\netcd-user = me\n"
               "etcd-password-file = password\n" % (seeds, SECRETS[3]))
os.environ["KHO_CONFIG"] = path("kho.conf")


def load(name):
    check(os.stat(path(name)).st_mode & 0o777 == 0o600, name + " has mode 0600")
    with open(path(name)) as file:
        text = file.read()
    for secret in SECRETS:
        for form in (secret, secret.encode().hex(), base64.b64encode(secret.encode()).decode()):
            check(form not in text, "the bundle does not contain " + form)
    return json.loads(text)


name = run(KHO, "debug", "bundle", "--json", "--deadline", "30s").json()["file"]
check(re.fullmatch(r"kho-debug-\d{8}-\d{6}\.json", name), "the default name: " + name)
bundle = load(name)
versions, options = bundle["versions"], bundle["configuration"]
check(versions["nodes"] == dict.fromkeys("abc", versions["kho"]) and
      os.uname().release in versions["kernel"] and versions["libraries"]["libuv"] and
      versions["libraries"]["libcurl"].startswith("libcurl/"), str(versions))
check(bundle["status"]["health"] == "healthy", str(bundle["status"]))
check(dict(bundle["map"], code="OK") == before, "the bundle has the map")
check(options["etcd"] == {"value": "http://REMOVED@127.0.0.1:1",
                          "source": path("kho.conf") + ", line 2: etcd"} and
      options["deadline"] == {"value": "30s", "source": "--deadline"}, str(options))
check(cluster.kho("cluster", "map", "--json").json() == before, "no probe created its collection")
check(cluster.kho("debug", "bundle", "-").json()["seeds"] == seeds, "'-' is standard output")
check("name another file" in cluster.kho("debug", "bundle", "missing/file", expect=6).text,
      "a file that cannot be written")
os.symlink("target", path("link"))
check("symbolic link" in cluster.kho("debug", "bundle", path("link"), expect=6).text and
      not os.path.exists(path("target")), "a symbolic link is not followed")

cluster.stop("a", "b", "c")
os.chmod(path(name), 0o644)
check("no node responded" in run(KHO, "debug", "bundle", name, "--deadline", "500ms").text, "a note")
bundle = load(name)
check(bundle["map"] is None and bundle["status"]["problems"][0]["code"] == "no_response" and
      bundle["versions"]["kernel"] and bundle["configuration"]["cluster"]["value"] == seeds,
      "a bundle without any node: %s" % bundle)
done()
