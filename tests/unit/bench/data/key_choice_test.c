/* key_choice_test.c: tests how workloads choose keys and arrival times. Frequencies from fixed
 * seeds are compared with the theoretical distributions. A correct generator would exceed the
 * bounds for about one seed in a million. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>
#include <math.h>
#include <string.h>

#include "bench/data/arrivals.h"
#include "bench/data/key_choice.h"
#include "bench/data/ycsb.h"
#include "bench/data/zipf.h"

enum { RECORDS = 1000, DRAWS = 1000000 };

static uint64_t counts[RECORDS + 10];

static void count_picks(struct key_choice *pick, uint64_t seed)
{
    struct rng rng = rng_from_seed(seed);
    memset(counts, 0, sizeof counts);
    for (size_t i = 0; i < DRAWS; i++) {
        uint64_t at = key_choice_draw(pick, &rng);
        assert_in_range(at, 0, pick->count - 1);
        counts[at]++;
    }
}

/* Asserts that `count` is within five standard deviations of the binomial mean. */
static void assert_frequency(uint64_t count, double probability)
{
    double mean = DRAWS * probability;
    assert_true(fabs((double)count - mean) < 5 * sqrt(mean * (1 - probability)));
}

/* Zipfian ranks 0 and 1 occur with their exact probabilities. The other ranks are grouped by powers
 * of ten, and each group's frequency is within 10 % of its probability. */
static void zipfian_ranks(void **state)
{
    struct zipf zipf;
    struct rng rng = rng_from_seed(3);
    double sum = 0, decades[3] = {0};
    uint64_t found[3] = {0};
    (void)state;
    zipf_init(&zipf, RECORDS);
    for (int r = 0; r < RECORDS; r++) {
        double weight = pow(r + 1, -0.99);
        sum += weight;
        if (r >= 2)
            decades[r < 10 ? 0 : r < 100 ? 1 : 2] += weight;
    }
    assert_true(fabs(zipf.sum - sum) < 1e-9);
    memset(counts, 0, sizeof counts);
    for (size_t i = 0; i < DRAWS; i++) {
        uint64_t rank = zipf_draw(&zipf, &rng);
        assert_in_range(rank, 0, RECORDS - 1);
        counts[rank]++;
        if (rank >= 2)
            found[rank < 10 ? 0 : rank < 100 ? 1 : 2]++;
    }
    assert_frequency(counts[0], 1 / sum);
    assert_frequency(counts[1], pow(2, -0.99) / sum);
    for (int d = 0; d < 3; d++)
        assert_true(fabs((double)found[d] / DRAWS / (decades[d] / sum) - 1) < 0.1);
}

/* The normalising sum needs no pass over a large collection. It equals the exact sum for a million
 * ranks, and YCSB's constant for ten billion. */
static void zipfian_large(void **state)
{
    enum { RANKS = 1000000 };
    struct zipf zipf, scrambled;
    double sum = 0;
    (void)state;
    for (int r = RANKS; r > 0; r--)
        sum += pow(r, -0.99);
    zipf_init(&zipf, RANKS);
    assert_true(fabs(zipf.sum - sum) < 1e-9);

    zipf_init_scrambled(&scrambled);
    zipf_init(&zipf, scrambled.count);
    assert_true(fabs(zipf.sum - scrambled.sum) < 1e-8);
}

/* A Zipfian generator that grows in steps equals one that was created at the final size. */
static void zipfian_grown(void **state)
{
    struct zipf grown, made;
    (void)state;
    zipf_init(&grown, 2);
    for (uint64_t n = 3; n <= RECORDS; n += 7)
        zipf_grow(&grown, n);
    zipf_grow(&grown, RECORDS);
    zipf_init(&made, RECORDS);
    assert_int_equal(grown.count, made.count);
    assert_true(fabs(grown.sum - made.sum) < 1e-9 && fabs(grown.eta - made.eta) < 1e-12);
}

/* The scrambled Zipfian distribution of YCSB draws every record, and the most frequent record is
 * not the first. The distribution hashes ten billion ranks onto the records. The most frequent
 * record therefore has the probability of rank 0 (1 / 26.469), plus that of the other ranks that
 * hash to it. */
static void scrambled(void **state)
{
    struct key_choice pick;
    uint64_t most = 0, least = DRAWS, at = 0;
    (void)state;
    key_choice_init(&pick, KEY_CHOICE_ZIPFIAN, RECORDS);
    count_picks(&pick, 5);
    for (uint64_t i = 0; i < RECORDS; i++) {
        at = counts[i] > most ? i : at;
        most = counts[i] > most ? counts[i] : most;
        least = counts[i] < least ? counts[i] : least;
    }
    assert_in_range(most, (uint64_t)(DRAWS * 0.037), (uint64_t)(DRAWS * 0.041));
    assert_true(at != 0 && least > 0);
}

/* The skewed distribution gives each record a rank of its own, and the two most popular records
 * are not neighbours. */
static void skewed(void **state)
{
    struct key_choice pick;
    size_t first = 0, second = 1;
    (void)state;
    key_choice_init(&pick, KEY_CHOICE_SKEWED, RECORDS);
    count_picks(&pick, 6);

    for (size_t i = 0; i < RECORDS; i++) {
        assert_true(counts[i] > 0);
        first = counts[i] > counts[first] ? i : first;
    }
    for (size_t i = 0; i < RECORDS; i++)
        second = i != first && counts[i] > counts[second] ? i : second;

    assert_int_equal(pick.zipf.count, RECORDS);
    assert_frequency(counts[first], 1 / pick.zipf.sum);
    assert_frequency(counts[second], pow(0.5, 0.99) / pick.zipf.sum);
    assert_true(first > second + 100 || second > first + 100);
}

/* The uniform distribution passes a chi-square test. With 1,000 bins, the statistic must be within
 * five standard deviations (45 each) of 999. */
static void uniform(void **state)
{
    struct key_choice pick;
    double chi = 0, mean = (double)DRAWS / RECORDS;
    (void)state;
    key_choice_init(&pick, KEY_CHOICE_UNIFORM, RECORDS);
    count_picks(&pick, 7);
    for (size_t i = 0; i < RECORDS; i++)
        chi += ((double)counts[i] - mean) * ((double)counts[i] - mean) / mean;
    assert_true(chi > 999 - 5 * 45 && chi < 999 + 5 * 45);
}

/* The "latest" distribution draws the newest record most often, also after inserts. */
static void latest(void **state)
{
    struct key_choice pick;
    (void)state;
    key_choice_init(&pick, KEY_CHOICE_LATEST, RECORDS);
    count_picks(&pick, 11);
    assert_frequency(counts[RECORDS - 1], 1 / pick.zipf.sum);
    assert_true(counts[RECORDS - 1] > counts[RECORDS - 2]);
    assert_true(counts[RECORDS - 2] > counts[RECORDS - 20]);
    key_choice_grow(&pick, RECORDS + 10);
    count_picks(&pick, 12);
    assert_frequency(counts[RECORDS + 9], 1 / pick.zipf.sum);
    /* With a single record, every draw returns that record. */
    key_choice_init(&pick, KEY_CHOICE_LATEST, 1);
    count_picks(&pick, 13);
    assert_int_equal(counts[0], DRAWS);
}

/* Sequential choice visits the records in order and wraps around. */
static void sequential(void **state)
{
    struct key_choice pick;
    struct rng rng = rng_from_seed(1);
    (void)state;
    key_choice_init(&pick, KEY_CHOICE_SEQUENTIAL, 3);
    for (uint64_t i = 0; i < 10; i++)
        assert_int_equal(key_choice_draw(&pick, &rng), i % 3);
}

/* The percentages of each YCSB workload add up to 100, and its letter is case-insensitive. */
static void mixes(void **state)
{
    char letter[2] = "a";
    (void)state;
    for (; letter[0] <= 'f'; letter[0]++) {
        const struct ycsb_mix *mix = ycsb_find(letter);
        assert_non_null(mix);
        assert_int_equal(mix->read + mix->update + mix->insert + mix->scan + mix->modify, 100);
    }
    assert_null(ycsb_find("g"));
    assert_null(ycsb_find("ab"));
    assert_null(ycsb_find(""));
    assert_ptr_equal(ycsb_find("E"), ycsb_find("e"));
}

/* Fixed-rate arrivals are evenly spaced from the start, to the nanosecond. */
static void arrivals_fixed(void **state)
{
    struct arrivals arrivals;
    (void)state;
    arrivals_init(&arrivals, 1000000000, 1000, false, 1);
    for (uint64_t i = 1; i <= 100000; i++)
        assert_int_equal(arrivals_next(&arrivals), 1000000000 + i * 1000000);
}

/* Poisson arrivals have exponential gaps. The gaps have the given mean, their standard deviation
 * equals the mean, and 1/e of them exceed it. */
static void arrivals_poisson(void **state)
{
    struct arrivals arrivals;
    const double mean = 1e9 / 50000;
    double squares = 0;
    uint64_t last = 5, longer = 0;
    (void)state;
    arrivals_init(&arrivals, 5, 50000, true, 9);
    for (size_t i = 0; i < DRAWS; i++) {
        uint64_t at = arrivals_next(&arrivals);
        assert_true(at >= last);
        double gap = (double)(at - last);
        longer += gap > mean;
        squares += (gap - mean) * (gap - mean);
        last = at;
    }
    assert_true(fabs((double)(last - 5) / DRAWS / mean - 1) < 0.005);
    assert_frequency(longer, exp(-1));
    assert_true(fabs(sqrt(squares / DRAWS) / mean - 1) < 0.01);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(zipfian_ranks),
        cmocka_unit_test(zipfian_large),
        cmocka_unit_test(zipfian_grown),
        cmocka_unit_test(scrambled),
        cmocka_unit_test(skewed),
        cmocka_unit_test(uniform),
        cmocka_unit_test(latest),
        cmocka_unit_test(sequential),
        cmocka_unit_test(mixes),
        cmocka_unit_test(arrivals_fixed),
        cmocka_unit_test(arrivals_poisson),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
