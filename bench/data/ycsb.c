/* ycsb.c: the workloads from the YCSB paper, plus the read-modify-write workload F. */
#include "bench/data/ycsb.h"

#include <stddef.h>

static const struct ycsb_mix mixes[] = {
    {.letter = 'a', .read = 50, .update = 50, .distribution = KEY_CHOICE_ZIPFIAN},
    {.letter = 'b', .read = 95, .update = 5, .distribution = KEY_CHOICE_ZIPFIAN},
    {.letter = 'c', .read = 100, .distribution = KEY_CHOICE_ZIPFIAN},
    {.letter = 'd', .read = 95, .insert = 5, .distribution = KEY_CHOICE_LATEST},
    {.letter = 'e', .scan = 95, .insert = 5, .distribution = KEY_CHOICE_ZIPFIAN},
    {.letter = 'f', .read = 50, .modify = 50, .distribution = KEY_CHOICE_ZIPFIAN},
};

const struct ycsb_mix *ycsb_find(const char *letter)
{
    for (size_t i = 0; i < sizeof mixes / sizeof mixes[0]; i++)
        if ((letter[0] | 0x20) == mixes[i].letter && letter[1] == '\0')
            return &mixes[i];
    return NULL;
}
