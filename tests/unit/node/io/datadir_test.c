/* datadir_test.c: a data directory opens only on a supported file system, and only once no earlier
 * process can write its files. */
#include "node/io/datadir.h"
#include "node/io/file_lock.h"
#include "tests/lib/unit.h"

#include <errno.h>
#include <fcntl.h>
#include <ftw.h>
#include <internal/program/notify.h>
#include <linux/magic.h>
#include <sys/socket.h>
#include <sys/statfs.h>
#include <sys/un.h>
#include <sys/wait.h>
#include <unistd.h>

enum { PATH_BYTES = 96, TIMEOUT_S = 60 };

static const struct identity IDENTITY = {
    .incarnation = {{1}}, .shard_count = 1, .segment_bytes = 32 << 20, .created_ms = 1};

static char root[32];
static uint32_t file_system_magic;

/* Replaces the C library's function. */
int fstatfs(int fd, struct statfs *ret)
{
    (void)fd;
    *ret = (struct statfs){.f_type = file_system_magic};
    return 0;
}

static const char *path_of(const char *name, char ret[PATH_BYTES])
{
    snprintf(ret, PATH_BYTES, "%s/%s", root, name);
    return ret;
}

static int setup(void **state)
{
    char path[PATH_BYTES], error[DATADIR_ERROR_MAX];
    (void)state;
    snprintf(root, sizeof root, "/tmp/kho-datadir-XXXXXX");
    assert_non_null(mkdtemp(root));
    file_system_magic = EXT4_SUPER_MAGIC;
    return datadir_init(path_of("data", path), &IDENTITY, error);
}

static int remove_entry(const char *path, const struct stat *st, int type, struct FTW *ftw)
{
    (void)st, (void)type, (void)ftw;
    return remove(path);
}

static int teardown(void **state)
{
    (void)state;
    return nftw(root, remove_entry, 4, FTW_DEPTH | FTW_PHYS);
}

static int open_and_close(char *error)
{
    char path[PATH_BYTES];
    struct datadir datadir;
    int status = datadir_open(path_of("data", path), &datadir, error);
    if (status == 0)
        datadir_close(&datadir);
    return status;
}

/* Both a new and an existing directory are refused on btrfs, with the remedy. */
static void test_btrfs_is_refused(void **state)
{
    char path[PATH_BYTES], error[DATADIR_ERROR_MAX];
    (void)state;
    assert_int_equal(open_and_close(error), 0);
    file_system_magic = BTRFS_SUPER_MAGIC;
    assert_int_equal(datadir_init(path_of("new", path), &IDENTITY, error), -EOPNOTSUPP);
    assert_int_equal(open_and_close(error), -EOPNOTSUPP);
    assert_non_null(strstr(error, "is on btrfs"));
    assert_non_null(strstr(error, "ext4 or XFS"));
}

/* Returns a socket that stands for systemd. */
static int manager_open(void)
{
    struct sockaddr_un address = {.sun_family = AF_UNIX};
    const struct timeval timeout = {.tv_sec = TIMEOUT_S};
    int fd = socket(AF_UNIX, SOCK_DGRAM | SOCK_CLOEXEC, 0);
    assert_int_equal(setenv("NOTIFY_SOCKET", path_of("notify", address.sun_path), 1), 0);
    assert_int_equal(bind(fd, (const struct sockaddr *)&address, sizeof address), 0);
    assert_int_equal(setsockopt(fd, SOL_SOCKET, SO_RCVTIMEO, &timeout, sizeof timeout), 0);
    return fd;
}

/* An open file stands for a write in flight. The start waits for it, and keeps systemd waiting. */
static void test_start_awaits_open_files(void **state)
{
    static const char *const names[] = {"data/shard-000/segment-0000000000000001",
                                        "data/shard-000/audit-0000000000000001",
                                        "data/shard-000/manifest"};
    int manager = manager_open();
    (void)state;
    for (size_t i = 0; i < KHO_COUNT_OF(names); i++) {
        char path[PATH_BYTES], text[DATADIR_ERROR_MAX] = "";
        int status, fd = open(path_of(names[i], path), O_RDWR | O_CREAT | O_CLOEXEC, 0600);
        assert_int_equal(file_lock_take(fd), 0);

        /* A child that has not waited sends a message too, so that the test need not time out. */
        pid_t child = fork();
        if (child == 0) {
            close(fd);
            status = open_and_close(text);
            notify_send("READY=1");
            _exit(status != 0);
        }

        assert_true(recv(manager, text, sizeof text - 1, 0) > 0);
        close(fd);
        assert_int_equal(waitpid(child, &status, 0), child);
        assert_int_equal(status, 0);
        assert_non_null(strstr(text, "EXTEND_TIMEOUT_USEC="));
        assert_non_null(strstr(text, "STATUS=waiting for a write"));
        while (recv(manager, text, sizeof text, MSG_DONTWAIT) > 0)
            continue;
    }
    close(manager);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(test_btrfs_is_refused, setup, teardown),
        cmocka_unit_test_setup_teardown(test_start_awaits_open_files, setup, teardown),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
