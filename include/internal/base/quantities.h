/* quantities.h: the units of time and size. A time's name ends with the unit in which it is
 * counted, so SECOND_NS is one second in nanoseconds.
 *
 * They are signed, so that an expression keeps the signedness of its other operand. */
#ifndef KHO_INTERNAL_BASE_QUANTITIES_H
#define KHO_INTERNAL_BASE_QUANTITIES_H

#include <stdint.h>

constexpr int64_t MINUTE_S = 60;
constexpr int64_t HOUR_S = 60 * MINUTE_S;
constexpr int64_t DAY_S = 24 * HOUR_S;

constexpr int64_t SECOND_MS = 1'000;
constexpr int64_t MINUTE_MS = MINUTE_S * SECOND_MS;
constexpr int64_t HOUR_MS = HOUR_S * SECOND_MS;
constexpr int64_t DAY_MS = DAY_S * SECOND_MS;

constexpr int64_t US_NS = 1'000;
constexpr int64_t MS_NS = 1'000 * US_NS;
constexpr int64_t SECOND_NS = SECOND_MS * MS_NS;
constexpr int64_t MINUTE_NS = MINUTE_MS * MS_NS;

constexpr int64_t MIB = 1 << 20;
constexpr int64_t GIB = 1 << 30;

#endif
