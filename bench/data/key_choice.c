/* key_choice.c: implements the request distributions of YCSB. */
#include "bench/data/key_choice.h"

const char *const key_choice_names[KEY_CHOICE_KINDS + 1] = {
    [KEY_CHOICE_SEQUENTIAL] = "sequential",
    [KEY_CHOICE_UNIFORM] = "uniform",
    [KEY_CHOICE_ZIPFIAN] = "zipfian",
    [KEY_CHOICE_LATEST] = "latest",
};

void key_choice_init(struct key_choice *choice, enum key_choice_kind kind, uint64_t count)
{
    *choice = (struct key_choice){.kind = kind, .count = count};
    if (kind == KEY_CHOICE_LATEST)
        zipf_init(&choice->zipf, count < 2 ? 2 : count);
    else if (kind == KEY_CHOICE_ZIPFIAN)
        zipf_init_scrambled(&choice->zipf);
}

void key_choice_grow(struct key_choice *choice, uint64_t count)
{
    choice->count = count;
    if (choice->kind == KEY_CHOICE_LATEST)
        zipf_grow(&choice->zipf, count);
}

uint64_t key_choice_draw(struct key_choice *choice, struct rng *rng)
{
    switch (choice->kind) {
    case KEY_CHOICE_UNIFORM:
        return rng_below(rng, choice->count);
    case KEY_CHOICE_ZIPFIAN:
        return zipf_draw_scrambled(&choice->zipf, rng, choice->count);
    case KEY_CHOICE_LATEST:
        return choice->count - 1 - zipf_draw(&choice->zipf, rng) % choice->count;
    case KEY_CHOICE_SEQUENTIAL:
    case KEY_CHOICE_KINDS:
        break;
    }
    return choice->next++ % choice->count;
}
