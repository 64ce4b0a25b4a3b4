/* peer.c: draws keys as kho-bench does, and notes which of them the table must have afterwards. */
#include "bench/peers/generator/peer.h"

#include <err.h>
#include <stdlib.h>

#include <internal/base/clock.h>

void peer_keys_init(struct peer_keys *keys, struct peer_load *load)
{
    /* A table can serve several runs, which must not ask for the same records in the same order. */
    *keys = (struct peer_keys){.load = load, .rng = rng_from_seed((uint64_t)(seconds_now() * 1e6))};
    key_choice_init(&keys->choice, load->distribution, load->records);
}

void peer_keys_draw(struct peer_keys *keys, uint64_t *ret_numbers)
{
    struct peer_load *load = keys->load;
    uint64_t first = atomic_fetch_add(&load->started_records, load->batch);
    for (size_t i = 0; i < load->batch; i++) {
        ret_numbers[i] = load->distribution == KEY_CHOICE_SEQUENTIAL
                             ? (first + i) % load->records
                             : key_choice_draw(&keys->choice, &keys->rng);
        if (load->written != nullptr)
            atomic_store_explicit(&load->written[ret_numbers[i]], true, memory_order_relaxed);
    }
}

void *peer_allocate(size_t count, size_t size)
{
    void *memory = calloc(count, size);
    if (memory == nullptr)
        errx(1, "out of memory");
    return memory;
}
