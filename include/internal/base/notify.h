/* notify.h: notifications from kho's daemons to systemd; see sd_notify(3) for the states. */
#ifndef KHO_INTERNAL_BASE_NOTIFY_H
#define KHO_INTERNAL_BASE_NOTIFY_H

#include <errno.h>
#include <stddef.h>
#include <stdlib.h>
#include <sys/socket.h>
#include <sys/un.h>
#include <unistd.h>

#include <internal/base/units.h>

/* Sends `state`, such as "READY=1" or "WATCHDOG=1", to the socket that NOTIFY_SOCKET names. It
 * never blocks. Returns 0 if it has sent the state or there is no such socket, else -errno. */
static inline int kho_notify(const char *state)
{
    const char *path = getenv("NOTIFY_SOCKET");
    struct sockaddr_un address = {.sun_family = AF_UNIX};
    if (path == NULL || (path[0] != '/' && path[0] != '@') ||
        strlen(path) >= sizeof address.sun_path)
        return 0;
    size_t len = strlen(path);
    memcpy(address.sun_path, path, len);
    if (path[0] == '@')
        address.sun_path[0] = '\0'; /* the abstract socket namespace */
    int fd = socket(AF_UNIX, SOCK_DGRAM | SOCK_CLOEXEC, 0);
    if (fd < 0)
        return -errno;
    socklen_t size = (socklen_t)(offsetof(struct sockaddr_un, sun_path) + len);
    ssize_t sent = sendto(fd, state, strlen(state), MSG_NOSIGNAL | MSG_DONTWAIT,
                          (struct sockaddr *)&address, size);
    int code = sent < 0 ? -errno : 0;
    close(fd);
    return code;
}

/* Returns the interval at which this process should send "WATCHDOG=1", or 0 if systemd does not
 * watch it. The interval is a quarter of the unit's WatchdogSec, so that one late or lost
 * notification is harmless. */
static inline uint64_t kho_watchdog_interval_ms(void)
{
    const char *timeout = getenv("WATCHDOG_USEC"), *watched = getenv("WATCHDOG_PID");
    uint64_t timeout_us, pid;
    if (timeout == NULL || !units_parse_count(timeout, &timeout_us) || timeout_us == 0)
        return 0;
    if (watched != NULL && (!units_parse_count(watched, &pid) || pid != (uint64_t)getpid()))
        return 0;
    return timeout_us < 4000 ? 1 : timeout_us / 4000;
}

#endif
