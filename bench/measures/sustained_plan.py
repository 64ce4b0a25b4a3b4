"""The loads of the measures sustained, and the sizes of the nodes that run them.

A node's *usable space* is its disk less the reserve, the audit log and the open segments. These fixed costs hardly count on a
server, but take much of a small disk. A share of live data therefore refers to the usable space. The nodes are also scaled
down: their segments and their reserve have an eighth of the default sizes.
"""

import dataclasses

MIB = 1 << 20
SEGMENT_BYTES, RESERVE_BYTES, AUDIT_BYTES = 32 * MIB, 128 * MIB, 16 * MIB
RESERVE_DIVISOR = 32  # The reserve is at least this part of the log.
OPEN_SEGMENTS = 2  # A shard writes one, and prepares the next.
FREE_SEGMENTS = 2  # Compaction keeps these free, however small the disk is.
DEAD_SEGMENTS_MIN = 1  # With less space for dead data, a shard cannot compact steadily.

LIVE_BYTES, SHARDS = 2_000_000_000, 4  # of a node, at size 1
VALUES_BYTES_MIN = 12_288_000  # RECORDS_PUTS_MIN full puts (bench/sustained/records.h)

# The formula of node/doc/sizing.md leaves some memory to the cache. A secured shard does not start below the minimum.
SHARD_MEMORY_BYTES, KEY_MEMORY_BYTES, SHARD_MEMORY_BYTES_MIN = 104 * MIB, 62, 109 * MIB


@dataclasses.dataclass(frozen=True)
class Load:
    """bench/sustained/records.h describes the first three members."""
    value_bytes: int = 1000
    content: str = "random"
    distribution: str = "zipfian"
    # What a record takes in the log. It is a constant, so that all builds get the same disks. The row "live" checks it.
    stored_bytes: int = 1120

    def arguments(self, directory: str, records: int) -> list[str]:
        """Returns the arguments that describe the records to a program of bench/sustained/."""
        return [f"{directory}/revisions", str(records), str(self.value_bytes), self.content, self.distribution]


@dataclasses.dataclass(frozen=True)
class Plan:
    """The sizes of one node."""
    records: int
    shards: int
    memory_bytes: int
    usable_bytes: int
    disk_bytes: int


def plan_node(load: Load, size: float, live_share: float) -> Plan:
    """Returns the sizes with which the records take `live_share` of the usable space, or less if they fill only a few
    segments. `size` is the option --size."""
    records = max(round(LIVE_BYTES * size / load.stored_bytes), VALUES_BYTES_MIN // load.value_bytes)
    live_bytes = records * load.stored_bytes

    # Compaction depends on the segments that a shard can choose from. They cannot be smaller, so less data gets fewer shards.
    shards = SHARDS
    while shards > max(1, SHARDS * size):
        shards //= 2

    usable_bytes = max(round(live_bytes / live_share), live_bytes + shards * DEAD_SEGMENTS_MIN * SEGMENT_BYTES)

    # The free segments must take the same share of the usable space as at size 1, so the rest of them is a fixed cost.
    fixed_segments = shards * OPEN_SEGMENTS + FREE_SEGMENTS * max(0, 1 - size)
    log_bytes = usable_bytes + round(fixed_segments * SEGMENT_BYTES)
    disk_bytes = log_bytes + max(RESERVE_BYTES, log_bytes // RESERVE_DIVISOR) + AUDIT_BYTES
    memory_bytes = max(shards * SHARD_MEMORY_BYTES + records * KEY_MEMORY_BYTES, shards * SHARD_MEMORY_BYTES_MIN)
    return Plan(records, shards, memory_bytes, usable_bytes, disk_bytes)
