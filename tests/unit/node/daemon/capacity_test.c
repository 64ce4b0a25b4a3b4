/* capacity_test.c: the node finds its cgroup's memory limit, and knows how much disk it needs. */
#include "node/daemon/capacity.h"

#include <ftw.h>
#include <setjmp.h>
#include <stdarg.h>
#include <sys/stat.h>
#include <unistd.h>

#include <cmocka.h>

static const uint64_t MIB = 1u << 20, GIB = 1u << 30;

/* Each test runs in an empty directory, which stands in for /proc/self and /sys/fs/cgroup. */
static char directory[64];

static int setup(void **state)
{
    (void)state;
    snprintf(directory, sizeof directory, "/tmp/kho-capacity-XXXXXX");
    return mkdtemp(directory) == NULL || chdir(directory) != 0;
}

static int entry_remove(const char *path, const struct stat *st, int type, struct FTW *walk)
{
    (void)st, (void)type, (void)walk;
    return remove(path);
}

static int teardown(void **state)
{
    (void)state;
    return chdir("/") != 0 || nftw(directory, entry_remove, 8, FTW_DEPTH | FTW_PHYS) != 0;
}

static void file_write(const char *path, const char *text)
{
    char parent[128];
    for (const char *slash = path; (slash = strchr(slash, '/')) != NULL; slash++) {
        snprintf(parent, sizeof parent, "%.*s", (int)(slash - path), path);
        mkdir(parent, 0700);
    }
    FILE *file = fopen(path, "w");
    assert_non_null(file);
    fputs(text, file);
    assert_int_equal(fclose(file), 0);
}

static void expect_limit(uint64_t bytes, const char *source)
{
    struct capacity_limit limit = capacity_cgroup_memory(".");
    assert_int_equal(limit.bytes, bytes);
    assert_string_equal(limit.source, source);
}

/* With cgroup v2, the limit is the lowest memory.max or memory.high of the cgroup and its
 * ancestors. */
static void test_cgroup_v2(void **state)
{
    (void)state;
    expect_limit(UINT64_MAX, "");
    file_write("cgroup", "0::/kho.slice/node.service\n");
    file_write("mountinfo", "30 1 8:1 / / rw - ext4 /dev/sda1 rw\n"
                            "35 30 0:30 / v2 rw,nosuid shared:9 - cgroup2 cgroup2 rw\n");
    file_write("v2/kho.slice/node.service/memory.max", "max\n");
    file_write("v2/other.slice/memory.max", "1000\n");
    expect_limit(UINT64_MAX, "");
    file_write("v2/kho.slice/node.service/memory.max", "4000\n");
    expect_limit(4000, "v2/kho.slice/node.service/memory.max");
    file_write("v2/kho.slice/memory.max", "3000\n");
    expect_limit(3000, "v2/kho.slice/memory.max");
    file_write("v2/memory.high", "2000\n");
    expect_limit(2000, "v2/memory.high");
}

/* With cgroup v1, a container sees only a subtree of the hierarchy. The limits of the hidden
 * ancestors still apply, and are read from memory.stat. */
static void test_cgroup_v1(void **state)
{
    (void)state;
    file_write("cgroup", "5:cpu:/elsewhere\n4:blkio,memory:/docker/abc/inner\n0::/\n");
    file_write("mountinfo", "40 36 0:36 /docker/abc v1 rw - cgroup cgroup rw,blkio,memory\n");
    file_write("v1/inner/memory.limit_in_bytes", "9223372036854771712\n");
    file_write("v1/memory.limit_in_bytes", "5000\n");
    expect_limit(5000, "v1/memory.limit_in_bytes");
    file_write("v1/memory.stat", "cache 0\nhierarchical_memory_limit 4000\ntotal_rss 12\n");
    expect_limit(4000, "v1/memory.stat");
}

/* A volume needs space for three segments per shard, plus the reserved free space. On a small
 * volume, the default segment size is reduced. */
static void test_volume(void **state)
{
    (void)state;
    char text[CAPACITY_TEXT_MAX];
    assert_true(capacity_volume_fits("d", 7 * GIB, 8, 256 * MIB, GIB, text));
    assert_false(capacity_volume_fits("d", 7 * GIB - 1, 8, 256 * MIB, GIB, text));
    assert_non_null(strstr(text, "the volume of d is too small: 7167 MiB are available, but 7168 "
                                 "MiB are needed (8 shards with 3 segments of 256 MiB each"));
    assert_int_equal(capacity_segment_bytes(UINT64_MAX, 256, GIB), 256 * MIB);
    assert_int_equal(capacity_segment_bytes(7 * GIB, 8, GIB), 256 * MIB);
    assert_int_equal(capacity_segment_bytes(7 * GIB - 1, 8, GIB), 128 * MIB);
    assert_int_equal(capacity_segment_bytes(3 * GIB, 8, GIB), 64 * MIB);
    assert_int_equal(capacity_segment_bytes(0, 8, GIB), 32 * MIB);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(test_cgroup_v2, setup, teardown),
        cmocka_unit_test_setup_teardown(test_cgroup_v1, setup, teardown),
        cmocka_unit_test(test_volume),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
