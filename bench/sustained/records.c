/* records.c: maps the file of revisions, and compares the results of reads with it (records.h). */
#include "bench/sustained/records.h"

#include <errno.h>
#include <fcntl.h>
#include <sys/mman.h>
#include <unistd.h>

enum { VALUES_SEED = 1 };

int records_init(struct records *records, const char *path, uint32_t count)
{
    int fd = open(path, O_RDWR | O_CREAT | O_CLOEXEC, 0600);
    if (fd < 0)
        return -errno;

    size_t bytes = count * sizeof(struct revisions);
    void *memory = MAP_FAILED;
    if (ftruncate(fd, (off_t)bytes) == 0)
        memory = mmap(NULL, bytes, PROT_READ | PROT_WRITE, MAP_SHARED, fd, 0);
    int error = memory == MAP_FAILED ? -errno : 0;
    close(fd);
    if (error != 0)
        return error;

    *records = (struct records){.count = count, .revisions = memory};
    return values_init(&records->values, RECORD_VALUE_BYTES, RECORD_VALUE_BYTES, false,
                       VALUES_SEED);
}

bool records_number(const struct records *records, const struct kho_result *result,
                    uint32_t *ret_number)
{
    uint64_t number;
    if (!value_number(result->key, result->key_len, &number) || number >= records->count)
        return false;

    *ret_number = (uint32_t)number;
    return true;
}

enum verdict records_judge(const struct records *records, uint32_t number,
                           const struct kho_result *result, uint32_t *revision)
{
    if (result->status == KHO_ENOTFOUND || result->deleted)
        return *revision == 0 ? VERDICT_GOOD : VERDICT_LOST;

    uint32_t found;
    if (!value_check(&records->values, number, result->value, result->value_len, &found) ||
        found > records->revisions[number].submitted)
        return VERDICT_WRONG;
    if (found < *revision)
        return VERDICT_LOST;

    *revision = found;
    return VERDICT_GOOD;
}
