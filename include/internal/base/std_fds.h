/* std_fds.h: ensures that file descriptors 0 to 2 are open. If a program starts without one of
 * them, the next file or socket that it opens gets that number, and would receive what the program
 * writes to standard output or standard error. */
#ifndef KHO_INTERNAL_BASE_STD_FDS_H
#define KHO_INTERNAL_BASE_STD_FDS_H

#include <fcntl.h>
#include <unistd.h>

/* Opens /dev/null for each missing standard descriptor. Call this first in main(). */
static inline void kho_std_fds_open(void)
{
    int fd;
    do
        fd = open("/dev/null", O_RDWR);
    while (fd >= 0 && fd <= STDERR_FILENO);
    if (fd >= 0)
        close(fd);
}

#endif
