"""kho takes its global options from the command line, the environment and the configuration files,
in that order, and a local cluster never falls back to the cluster that a file names."""

import os
import shutil

from harness import KHO, OWN_NETWORK, Cluster, Program, check, done, path, run

SHIPPED = os.path.join(os.path.dirname(os.path.abspath(__file__)), "../../../client/dist/kho.conf")


def write(name, text):
    os.makedirs(os.path.dirname(path(name)), exist_ok=True)
    with open(path(name), "w") as file:
        file.write(text)
    return path(name)


def kho(*args, expect=0, prefix=(), **environment):
    return Program(*prefix, KHO, *args, environment=environment).wait(expect=expect)


def seeds_tried(*args, **environment):
    """Returns the error of a command whose seeds do not respond. It names them and the deadline."""
    return kho("collection", "ls", *args, expect=3, **environment).text


# Each source overrides the next, option by option.
user = write("home/.config/kho/kho.conf", "[kho]\n  cluster = 127.0.0.1:1 ; a comment\ndeadline = 100ms\n")
write("xdg/kho/kho.conf", "# %s\ncluster = 127.0.0.1:2\ndeadline = 100ms\n" % ("long " * 100))
home = dict(KHO_CONFIG="", XDG_CONFIG_HOME="", HOME=path("home"))
text = seeds_tried(**home)
check("127.0.0.1:1 " in text and "0.1 s" in text, "the user's file applies: " + text)
check("127.0.0.1:2 " in seeds_tried(**dict(home, XDG_CONFIG_HOME=path("xdg"))), "XDG_CONFIG_HOME")
check("127.0.0.1:2 " in seeds_tried(**dict(home, KHO_CONFIG=path("xdg/kho/kho.conf"))), "KHO_CONFIG")
check("127.0.0.1:3 " in seeds_tried(KHO_CLUSTER="127.0.0.1:3", **home), "KHO_CLUSTER overrides files")
text = seeds_tried("--cluster", "127.0.0.1:4", "--deadline", "200ms", KHO_CLUSTER="127.0.0.1:3", **home)
check("127.0.0.1:4 " in text and "0.2 s" in text, "the command line overrides all: " + text)
if OWN_NETWORK:  # The same privilege allows a private /etc.
    write("etc/kho/kho.conf", "cluster = 127.0.0.1:5\ndeadline = 300ms\n")
    write("other/kho/kho.conf", "cluster = 127.0.0.1:6\n")
    private = ("unshare", "--mount", "sh", "-c", 'mount --bind etc /etc && exec "$@"', "sh")
    text = seeds_tried(prefix=private, **dict(home, HOME=path("nobody")))
    check("127.0.0.1:5 " in text, "the system's file applies: " + text)
    text = seeds_tried(prefix=private, **dict(home, XDG_CONFIG_HOME=path("other")))
    check("127.0.0.1:6 " in text and "0.3 s" in text, "the user's file overrides one option: " + text)

# An error names the file, the line and the remedy.
for line, remedy in (("clutser = a", "did you mean 'cluster'"), ("cluster", "name = value"),
                     ("cluster =", "give a value"), ("cluster = a:0", "from 1 to 65535"),
                     ("deadline = 5", "for example 5s"), ("etcd = ftp://a", "write http://"),
                     ("json = yes", "command line"), ("cluster = " + "a," * 100, "shorten it")):
    bad = write("bad.conf", "cluster = 127.0.0.1:1\n\n%s\n" % line)
    error = kho("collection", "ls", "--json", expect=2, KHO_CONFIG=bad).json()
    check(error["code"] == "EUSAGE" and bad + ", line 3: " in error["message"] and
          remedy in error["message"], "the error for '%s': %s" % (line, error))
check("KHO_CONFIG" in kho("status", expect=2, KHO_CONFIG=path("missing")).text, "a missing file")
kho("help", "status", KHO_CONFIG=bad)

# The shipped file finds the node on this machine, wherever that listens.
production = Cluster("production")
seed = "127.0.0.1:%d" % production.port("a")
os.mkdir(path("node"))
shipped = shutil.copy(SHIPPED, path("node"))
check("no cluster was given" in kho("status", expect=2, KHO_CONFIG=shipped).text, "no node is here")
for listen, wanted in (("# listen = a", "127.0.0.1:7700 "), ("listen = 127.0.0.9:1", "127.0.0.9:1 ")):
    write("node/kho-node.conf", "[node]\ndata = /data\n%s\n" % listen)
    if OWN_NETWORK or "7700" not in wanted:
        check(wanted in seeds_tried("--deadline", "100ms", KHO_CONFIG=shipped), listen)
write("node/kho-node.conf", "listen = 0.0.0.0:%d\n" % production.port("a"))
check("production" in kho("collection", "ls", KHO_CONFIG=shipped).text, "a wildcard address")

# The repair daemon merges in a file of its own, and keeps the other sources when it does.
for environment in (dict(KHO_CONFIG=shipped), dict(KHO_CLUSTER=seed)):
    daemon = Program(KHO, "repair", "--watch", "--json", "--config", write("repair.conf", ""),
                     environment=environment)
    check(any(b'"watching"' in line for line in daemon.process.stdout),
          "the daemon finds the cluster through %s" % environment)
    daemon.stop()

# A trial on that node stays with its own cluster, and does not use the file's etcd options.
conf = write("production.conf", "cluster = %s\netcd = 127.0.0.1:1\netcd-password-file = none\n" % seed)
os.mkdir(path("kho-local"))
check("holds no local cluster" in kho("collection", "ls", expect=2, KHO_CONFIG=conf).text,
      "a damaged local cluster does not fall back to the file")
trial = Cluster("trial", directory="kho-local")
result = kho("local", "up", KHO_CONFIG=conf)
check("names another cluster" in result.text and "etcd" not in trial.local_status(), str(result))
for data, warns in ((path("node"), True), (path("never-initialised"), False)):
    write("node/kho-node.conf", "data = %s\n" % data)
    check(("names another cluster" in kho("local", "up", KHO_CONFIG=shipped).text) == warns,
          "only a node with a data directory counts as another cluster: %s" % data)
result = kho("collection", "ls", KHO_CONFIG=conf)
check(b"trial" in result.out and b"using the local cluster" in result.err, str(result))
check(b"trial" in kho("collection", "ls", "--dir", trial.dir, KHO_CONFIG=conf, KHO_CLUSTER=seed).out,
      "--dir overrides the environment and the file")
check("different clusters" in kho("collection", "ls", expect=2, KHO_CLUSTER=seed).text,
      "KHO_CLUSTER does not silently override a local cluster")
kho("collection", "ls", KHO_CLUSTER="127.0.0.1:%d" % trial.port("b"))
check(b"production" in run(KHO, "collection", "ls", "--cluster", seed).out, "--cluster decides")
done()
