/* fuzz.h: the interface of a fuzz target. A target is linked either with libFuzzer and seeds.c
 * (KHO_FUZZ, clang) or with replay.c. replay.c feeds the target its seeds (valid example inputs),
 * the given files, and a bounded number of randomly modified copies of both, so that every test run
 * exercises the parsers under the sanitizers. */
#ifndef KHO_TESTS_FUZZ_LIB_FUZZ_H
#define KHO_TESTS_FUZZ_LIB_FUZZ_H

#include <internal/base/base.h>

enum { FUZZ_INPUT_MAX = 1 << 17 };

/* Tests one input and returns 0. A defect aborts or is found by a sanitizer. */
int LLVMFuzzerTestOneInput(const uint8_t *bytes, size_t len);
/* Writes the n-th valid input to `to`, which holds `max` bytes. Returns its length, or 0 if there
 * are no more seeds. */
size_t fuzz_seed(unsigned n, uint8_t *to, size_t max);

/* An input that is consumed from the front. Reading past its end yields zeros. */
struct fuzz_input {
    const uint8_t *bytes;
    size_t len;
};

static inline uint64_t fuzz_take(struct fuzz_input *in, size_t bytes)
{
    uint64_t number = 0;
    size_t n = kho_min(bytes, in->len);
    for (size_t i = 0; i < n; i++)
        number |= (uint64_t)in->bytes[i] << (8 * i);
    in->bytes += n;
    in->len -= n;
    return number;
}
/* Consumes up to `want` bytes and returns them. *ret_len receives their number. */
static inline const uint8_t *fuzz_take_bytes(struct fuzz_input *in, size_t want, size_t *ret_len)
{
    const uint8_t *at = in->bytes;
    *ret_len = kho_min(want, in->len);
    in->bytes += *ret_len;
    in->len -= *ret_len;
    return at;
}

/* Returns a copy of exactly `len` bytes, so that a sanitizer detects a read past its end. The
 * caller frees it. */
static inline uint8_t *fuzz_copy(const uint8_t *bytes, size_t len)
{
    uint8_t *copy = malloc(len + (len == 0));
    KHO_ASSERT(copy != NULL);
    if (len > 0)
        memcpy(copy, bytes, len);
    return copy;
}

#endif
