/* hash.h: XXH3, the hash under every byte of kho, in the fastest form that libxxhash has here.
 *
 * Where libxxhash carries its dispatcher (Debian's does on amd64), the names of XXH3 become those
 * of the dispatcher, which takes the widest vectors that the processor has: 1.5 times as fast as
 * SSE2 on 300 bytes, four times on a block, and the same hash. Elsewhere they stay what they are.
 * Include this and never <xxhash.h>, so that all rooms hash with the same speed. */
#ifndef KHO_HASH_H
#define KHO_HASH_H

/* The size of XXH3's state (576 bytes since 0.8.0), for a state that is part of a struct. */
#define XXH_STATIC_LINKING_ONLY
#include <xxhash.h>

#if defined(KHO_XXH_DISPATCH) && defined(__x86_64__)
#include <stdint.h>
#define XXH_DISPATCH_DISABLE_REPLACE
#include <xxh_x86dispatch.h>

/* The dispatcher of xxHash 0.8.1 returns with the upper halves of the vector registers in use. The
 * next SSE instruction then stalls, and the next hash once more: 300 bytes take 155 ns on a Zen 3,
 * and 36 with this. Up to 240 bytes XXH3 takes no vectors. */
static inline void hash_vectors_leave(size_t len)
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
    hash_vectors_leave(len);
    return hash;
}
static inline XXH64_hash_t hash_wide64_seeded(const void *bytes, size_t len, XXH64_hash_t seed)
{
    XXH64_hash_t hash = XXH3_64bits_withSeed_dispatch(bytes, len, seed);
    hash_vectors_leave(len);
    return hash;
}
static inline XXH128_hash_t hash_wide128(const void *bytes, size_t len)
{
    XXH128_hash_t hash = XXH3_128bits_dispatch(bytes, len);
    hash_vectors_leave(len);
    return hash;
}
static inline XXH128_hash_t hash_wide128_seeded(const void *bytes, size_t len, XXH64_hash_t seed)
{
    XXH128_hash_t hash = XXH3_128bits_withSeed_dispatch(bytes, len, seed);
    hash_vectors_leave(len);
    return hash;
}
static inline void hash_wide128_update(XXH3_state_t *state, const void *bytes, size_t len)
{
    XXH3_128bits_update_dispatch(state, bytes, len);
    hash_vectors_leave(SIZE_MAX); /* with what the state had kept */
}

#define XXH3_64bits           hash_wide64
#define XXH3_64bits_withSeed  hash_wide64_seeded
#define XXH3_128bits          hash_wide128
#define XXH3_128bits_withSeed hash_wide128_seeded
#define XXH3_128bits_update   hash_wide128_update
#endif

#endif
