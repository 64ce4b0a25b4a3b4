/* base.h: utilities that every module uses: assertions that stay on in release builds, endian loads
 * and stores, an intrusive queue and a seeded random number generator.
 *
 * Nothing here allocates, does I/O or reads a clock. Integers on the wire and on disk are
 * little-endian. The helpers accept unaligned bytes, so a format can be decoded in place. */
#ifndef KHO_INTERNAL_BASE_BASE_H
#define KHO_INTERNAL_BASE_BASE_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <internal/base/mutation.h>

/* An assertion states what kho's own code guarantees. Never assert on bytes from a disk or the
 * network: validate them and return an error. */
#define KHO_ASSERT(condition)                                                                      \
    do {                                                                                           \
        if (__builtin_expect(!(condition), 0))                                                     \
            __assert_fail(#condition, __FILE__, __LINE__, __func__);                               \
    } while (0)

/* This function of the C library prints the failed condition and its source line, and aborts. It is
 * the only output function that the cores may call (tests/lib/purity checks that). It is declared
 * here because <assert.h> hides it if NDEBUG is defined. */
/* NOLINTNEXTLINE */
_Noreturn void __assert_fail(const char *condition, const char *file, unsigned line,
                             const char *function);

#define KHO_COUNT_OF(array) (sizeof(array) / sizeof((array)[0]))
#define KHO_CONTAINER_OF(pointer, type, member)                                                    \
    ((type *)(void *)((char *)(pointer) - offsetof(type, member)))

static inline uint64_t kho_min(uint64_t a, uint64_t b)
{
    return a < b ? a : b;
}
static inline uint64_t kho_max(uint64_t a, uint64_t b)
{
    return a > b ? a : b;
}
static inline uint64_t kho_round_up(uint64_t n, uint64_t power_of_two)
{
    return (n + power_of_two - 1) & ~(power_of_two - 1);
}

/* A pointer may be NULL if its length is 0. */
static inline bool kho_bytes_equal(const void *a, size_t a_len, const void *b, size_t b_len)
{
    return a_len == b_len && (a_len == 0 || memcmp(a, b, a_len) == 0);
}

/* Prefetches a cache line; the address need not be valid. gcc treats a function that only
 * prefetches as having no effect, and removes calls to it. The empty asm statement prevents
 * that. */
static inline void kho_prefetch(const void *address)
{
    __builtin_prefetch(address);
    __asm__ volatile("");
}
static inline void kho_prefetch_write(const void *address)
{
    __builtin_prefetch(address, 1);
    __asm__ volatile("");
}

/* Endian loads and stores. The memcpy compiles to one move, and little-endian CPUs need no swap. */
#if __BYTE_ORDER__ != __ORDER_LITTLE_ENDIAN__
#define KHO_LE16(x) __builtin_bswap16(x)
#define KHO_LE32(x) __builtin_bswap32(x)
#define KHO_LE64(x) __builtin_bswap64(x)
#else
#define KHO_LE16(x) (x)
#define KHO_LE32(x) (x)
#define KHO_LE64(x) (x)
#endif

static inline uint16_t kho_load16(const void *p)
{
    uint16_t x;
    memcpy(&x, p, sizeof x);
    return KHO_LE16(x);
}
static inline uint32_t kho_load32(const void *p)
{
    uint32_t x;
    memcpy(&x, p, sizeof x);
    return KHO_LE32(x);
}
static inline uint64_t kho_load64(const void *p)
{
    uint64_t x;
    memcpy(&x, p, sizeof x);
    return KHO_LE64(x);
}
static inline void kho_store16(void *p, uint16_t x)
{
    x = KHO_LE16(x);
    memcpy(p, &x, sizeof x);
}
static inline void kho_store32(void *p, uint32_t x)
{
    x = KHO_LE32(x);
    memcpy(p, &x, sizeof x);
}
static inline void kho_store64(void *p, uint64_t x)
{
    x = KHO_LE64(x);
    memcpy(p, &x, sizeof x);
}

/* A 128-bit id (cluster, incarnation or boot) or hash. It is compared and copied as bytes. */
struct kho_id {
    uint8_t bytes[16];
};

static inline bool kho_id_equal(const struct kho_id *a, const struct kho_id *b)
{
    return memcmp(a->bytes, b->bytes, sizeof a->bytes) == 0;
}
static inline bool kho_id_is_zero(const struct kho_id *id)
{
    return (kho_load64(id->bytes) | kho_load64(id->bytes + 8)) == 0;
}

/* The current time. The cores never read a clock: the driver reads it and passes it in. */
struct kho_now {
    uint64_t mono_ns; /* monotonic, for deadlines and intervals */
    uint64_t wall_ms; /* milliseconds since 1970, for versions and for display */
};

/* An intrusive doubly linked queue. After queue_init(), a link that is in no queue points to
 * itself. */
struct queue {
    struct queue *next;
    struct queue *prev;
};

static inline void queue_init(struct queue *q)
{
    q->next = q;
    q->prev = q;
}
static inline bool queue_empty(const struct queue *q)
{
    return q->next == q;
}
static inline void queue_push(struct queue *head, struct queue *link)
{
    link->prev = head->prev;
    link->next = head;
    head->prev->next = link;
    head->prev = link;
}
static inline void queue_push_front(struct queue *head, struct queue *link)
{
    link->next = head->next;
    link->prev = head;
    head->next->prev = link;
    head->next = link;
}
static inline void queue_remove(struct queue *link)
{
    link->prev->next = link->next;
    link->next->prev = link->prev;
    queue_init(link);
}
/* Removes and returns the first link, or returns NULL if the queue is empty. */
static inline struct queue *queue_pop(struct queue *head)
{
    if (queue_empty(head))
        return NULL;
    struct queue *link = head->next;
    queue_remove(link);
    return link;
}
/* Moves all links of `from` to the end of `to`. */
static inline void queue_append_all(struct queue *to, struct queue *from)
{
    if (queue_empty(from))
        return;
    from->next->prev = to->prev;
    to->prev->next = from->next;
    from->prev->next = to;
    to->prev = from->prev;
    queue_init(from);
}
#define QUEUE_FOREACH(link, head)                                                                  \
    for (struct queue *link = (head)->next; link != (head); link = link->next)
/* Like QUEUE_FOREACH, but the loop body may remove the current link. It must remove no other. */
#define QUEUE_FOREACH_SAFE(link, head)                                                             \
    for (struct queue *link = (head)->next, *link##_next = link->next; link != (head);             \
         link = link##_next, link##_next = link->next)

/* The xoshiro256** generator by Blackman and Vigna (prng.di.unimi.it), seeded through splitmix64.
 * It is a core's only source of randomness, so a seed reproduces a run. Do not use it for
 * secrets. */
struct kho_random {
    uint64_t state[4];
};

static inline uint64_t kho_splitmix(uint64_t *state)
{
    uint64_t z = (*state += 0x9E3779B97F4A7C15u);
    z = (z ^ (z >> 30)) * 0xBF58476D1CE4E5B9u;
    z = (z ^ (z >> 27)) * 0x94D049BB133111EBu;
    return z ^ (z >> 31);
}
static inline void kho_random_init(struct kho_random *r, uint64_t seed)
{
    for (int i = 0; i < 4; i++)
        r->state[i] = kho_splitmix(&seed);
}
static inline uint64_t kho_random_next(struct kho_random *r)
{
    uint64_t *s = r->state;
    uint64_t product = s[1] * 5;
    uint64_t result = ((product << 7) | (product >> 57)) * 9;
    uint64_t t = s[1] << 17;
    s[2] ^= s[0];
    s[3] ^= s[1];
    s[1] ^= s[2];
    s[0] ^= s[3];
    s[2] ^= t;
    s[3] = (s[3] << 45) | (s[3] >> 19);
    return result;
}
/* Returns a uniform number in [0, bound), for bound > 0. The bias is below bound / 2^64. */
static inline uint64_t kho_random_below(struct kho_random *r, uint64_t bound)
{
    return (uint64_t)(((unsigned __int128)kho_random_next(r) * bound) >> 64);
}
static inline struct kho_id kho_random_id(struct kho_random *r)
{
    struct kho_id id;
    kho_store64(id.bytes, kho_random_next(r));
    kho_store64(id.bytes + 8, kho_random_next(r) | 1);
    return id;
}

#endif
