/* standard.h: descriptors 0 to 2 are there. Where a program is started without one of them, the
 * next file or socket that it opens gets that number, and what is meant for a terminal goes there.
 */
#ifndef KHO_STANDARD_H
#define KHO_STANDARD_H

#include <fcntl.h>
#include <unistd.h>

/* Opens /dev/null for those that are missing; to be called first of all. */
static inline void kho_standard_open(void)
{
    int fd;
    do
        fd = open("/dev/null", O_RDWR);
    while (fd >= 0 && fd <= STDERR_FILENO);
    if (fd >= 0)
        close(fd);
}

#endif
