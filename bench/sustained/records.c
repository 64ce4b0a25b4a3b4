/* records.c: maps the file of revisions, and compares the results of reads with it (records.h). */
#include "bench/sustained/records.h"

#include <err.h>
#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <unistd.h>

enum { VALUES_SEED = 1 };

static uint32_t parse_number(const char *text, const char *what, uint32_t min, uint32_t max)
{
    char *end;
    unsigned long number = strtoul(text, &end, 10);
    if (*end != '\0' || number < min || number > max)
        errx(RECORDS_EXIT_USAGE, "invalid %s '%s': use %u to %u", what, text, min, max);
    return (uint32_t)number;
}

/* Returns true if `text` is the word `yes`, and false if it is the word `no`. */
static bool parse_either(const char *text, const char *yes, const char *no)
{
    if (strcmp(text, yes) != 0 && strcmp(text, no) != 0)
        errx(RECORDS_EXIT_USAGE, "invalid argument '%s': use %s or %s", text, yes, no);
    return strcmp(text, yes) == 0;
}

static struct revisions *map_revisions(const char *path, uint32_t count)
{
    size_t bytes = count * sizeof(struct revisions);
    int fd = open(path, O_RDWR | O_CREAT | O_CLOEXEC, 0600);
    if (fd < 0 || ftruncate(fd, (off_t)bytes) != 0)
        err(EXIT_FAILURE, "cannot create %s", path);

    void *memory = mmap(NULL, bytes, PROT_READ | PROT_WRITE, MAP_SHARED, fd, 0);
    if (memory == MAP_FAILED)
        err(EXIT_FAILURE, "cannot map %s", path);
    close(fd);
    return memory;
}

void records_init(struct records *records, char *const *arguments)
{
    uint32_t value_bytes =
        parse_number(arguments[2], "size of a value", VALUE_MIN, RECORDS_PUT_BYTES_MAX);
    records->per_put = RECORDS_PUT_BYTES_MAX / value_bytes;
    if (records->per_put > RECORDS_PER_PUT_MAX)
        records->per_put = RECORDS_PER_PUT_MAX;

    records->count = parse_number(arguments[1], "number of records",
                                  RECORDS_PUTS_MIN * records->per_put, INT32_MAX);
    bool compressible = parse_either(arguments[3], "citizens", "random");
    records->is_skewed = parse_either(arguments[4], "zipfian", "uniform");

    records->revisions = map_revisions(arguments[0], records->count);
    if (values_init(&records->values, value_bytes, value_bytes, compressible, VALUES_SEED) != 0)
        errx(EXIT_FAILURE, "cannot allocate the text of the values");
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
