/* hash.h: XXH3, kho's hash function, in the fastest form that libxxhash provides.
 *
 * If libxxhash includes its CPU dispatcher, as Debian's does on amd64, this header redirects the
 * XXH3 functions to it. The dispatcher uses the widest vectors that the CPU has. It gives the same
 * hashes, and is 1.5 times as fast as SSE2 for 300 bytes and four times as fast for a block. Always
 * include this header instead of <xxhash.h>. */
#ifndef KHO_INTERNAL_BASE_HASH_H
#define KHO_INTERNAL_BASE_HASH_H

#include <string.h>

/* This exposes the size of XXH3_state_t (576 bytes since 0.8.0), so that structs can embed it. */
#define XXH_STATIC_LINKING_ONLY
#include <xxhash.h>

#if defined(KHO_XXH_DISPATCH) && defined(__x86_64__)
#include <stdint.h>
#define XXH_DISPATCH_DISABLE_REPLACE
#include <xxh_x86dispatch.h>

/* Clears the upper halves of the vector registers, which the dispatcher of xxHash 0.8.1 leaves in
 * use. Otherwise the next SSE instruction and the next hash both stall: on a Zen 3, hashing 300
 * bytes takes 155 ns instead of 36. XXH3 uses no vectors for up to 240 bytes. */
static inline void hash_clear_upper_vectors(size_t len)
{
    if (len > 240 && __builtin_cpu_supports("avx"))
        __asm__ volatile("vzeroupper" ::
                             : "memory", "xmm0", "xmm1", "xmm2", "xmm3", "xmm4", "xmm5", "xmm6",
                               "xmm7", "xmm8", "xmm9", "xmm10", "xmm11", "xmm12", "xmm13", "xmm14",
                               "xmm15");
}

static inline XXH64_hash_t hash_wide64(const void *bytes, size_t len)
{
    XXH64_hash_t hash = XXH3_64bits_dispatch(bytes, len);
    hash_clear_upper_vectors(len);
    return hash;
}
static inline XXH64_hash_t hash_wide64_seeded(const void *bytes, size_t len, XXH64_hash_t seed)
{
    XXH64_hash_t hash = XXH3_64bits_withSeed_dispatch(bytes, len, seed);
    hash_clear_upper_vectors(len);
    return hash;
}
static inline XXH128_hash_t hash_wide128(const void *bytes, size_t len)
{
    XXH128_hash_t hash = XXH3_128bits_dispatch(bytes, len);
    hash_clear_upper_vectors(len);
    return hash;
}
static inline XXH128_hash_t hash_wide128_seeded(const void *bytes, size_t len, XXH64_hash_t seed)
{
    XXH128_hash_t hash = XXH3_128bits_withSeed_dispatch(bytes, len, seed);
    hash_clear_upper_vectors(len);
    return hash;
}
static inline void hash_wide128_update(XXH3_state_t *state, const void *bytes, size_t len)
{
    XXH3_128bits_update_dispatch(state, bytes, len);
    /* An update may also hash input that earlier updates have buffered, so even a short one may
     * have used the vector registers. */
    hash_clear_upper_vectors(SIZE_MAX);
}

#define XXH3_64bits           hash_wide64
#define XXH3_64bits_withSeed  hash_wide64_seeded
#define XXH3_128bits          hash_wide128
#define XXH3_128bits_withSeed hash_wide128_seeded
#define XXH3_128bits_update   hash_wide128_update
#endif

/* Returns the 48-bit id, which is never 0, of the machine with this name. The id does not reveal
 * the name, because machine-id(5) asks programs to keep that off the network. */
static inline uint64_t machine_id(const char *name)
{
    return XXH3_64bits(name, strlen(name)) >> 16 | 1;
}

#endif
