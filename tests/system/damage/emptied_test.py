"""A node starts only if each shard has its own manifest. It could otherwise vote without its
records."""

import glob
import os
import shutil

from harness import NODE, path, run


def refusal(node, code):
    """Starts a node that must exit with `code`, and returns what it has logged."""
    node.start(serving=False)
    assert node.wait() == code
    return node.log()[node.log_offset:]


def swap(one, other):
    for source, target in (one, path("aside")), (other, one), (path("aside"), other):
        os.rename(source, target)


def test_an_emptied_shard_keeps_its_node_down_until_it_is_readmitted(clusters):
    members = clusters.loopback()
    a, b, c = members
    members.kho("put", "records", "k", "v")
    c.kill()
    for file in glob.glob(os.path.join(c.data, "shard-000", "*")):
        os.unlink(file)
    said = refusal(c, 4)
    assert "shard-000/manifest" in said and "kho node readmit" in said
    assert "shard-000/manifest" in run(NODE, "check", c.data, expect=1).text
    run(NODE, "init", c.data, expect=1)
    open(os.path.join(c.data, "shard-000", "manifest"), "w").close()
    assert "kho node readmit" in refusal(c, 1), "an empty file does not pass for the mark"

    shutil.rmtree(c.data)
    c.init_data_dir()
    c.start()
    members.kho("node", "readmit", "c")
    members.kho("repair")
    b.kill()
    assert members.kho("get", "records", "k").out == b"v"


def test_a_new_shard_cannot_take_the_place_of_another(clusters):
    a, b = (clusters.member(name, shards=2) for name in "ab")
    own = os.path.join(a.data, "shard-000")
    for other in os.path.join(a.data, "shard-001"), os.path.join(b.data, "shard-000"):
        swap(own, other)
        assert "belongs to another shard" in refusal(a, 1)
        swap(own, other)
    a.start()


def test_init_replaces_only_the_marks_of_an_interrupted_init(clusters):
    node = clusters.member("a", shards=2)
    manifest = os.path.join(node.data, "shard-001", "manifest")
    os.unlink(os.path.join(node.data, "node"))
    os.truncate(manifest, 8192)
    run(NODE, "init", node.data, expect=1)
    assert os.listdir(os.path.join(node.data, "shard-000")) == ["manifest"], "a refusal removes nothing"
    os.truncate(manifest, 5)
    refusal(node, 4)
    node.init_data_dir()
    node.start()
