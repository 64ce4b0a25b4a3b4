/* dump_records.c: writes the first records of kho-bench to standard output, each as its key
 * followed by its value, until the values would repeat. The load generators in Java make their
 * records from this dump, so that all systems store the same bytes. The exit code is 1 after any
 * failure. */
#include <stdio.h>

#include "bench/data/value.h"

enum { VALUE_BYTES = 300 };

int main(void)
{
    struct values values;
    char record[VALUE_KEY + VALUE_BYTES];
    if (values_init(&values, VALUE_BYTES, VALUE_BYTES, true, 1) != 0) {
        fprintf(stderr, "dump_records: out of memory\n");
        return 1;
    }
    for (uint64_t number = 0; number < values.start_count; number++) {
        value_key(number, record);
        value_generate(&values, number, 0, record + VALUE_KEY);
        fwrite(record, sizeof record, 1, stdout);
    }
    values_fini(&values);
    if (fflush(stdout) != 0 || ferror(stdout)) {
        perror("dump_records: cannot write the records");
        return 1;
    }
    return 0;
}
