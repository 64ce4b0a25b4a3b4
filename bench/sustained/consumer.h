/* consumer.h: a process that follows the collection's feed, and checks it against R9. */
#ifndef KHO_BENCH_SUSTAINED_CONSUMER_H
#define KHO_BENCH_SUSTAINED_CONSUMER_H

#include "bench/sustained/run.h"

/* Follows the feed from now on, with the values, and counts in the tally `index`. Nobody may write
 * until this function has announced STAGE_RUNNING. It judges each change, and repeats the pages
 * that fail. After STAGE_STOPPED, it reads one more whole round, counts the records whose last
 * acknowledged put it has missed, and returns. */
void consumer_follow(struct run *run, unsigned index);

#endif
