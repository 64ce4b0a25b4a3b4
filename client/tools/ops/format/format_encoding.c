/* format_encoding.c: see format_encoding.h. */
#include "client/tools/ops/format/format_encoding.h"

#include <internal/base/base.h>

size_t detect_utf8_prefix(const uint8_t *bytes, size_t len)
{
    const uint64_t ones = UINT64_MAX / 0xFF;
    size_t at = 0;
    while (at < len) {
        /* Skip eight bytes at once if none is zero or has its top bit set. `ones` has a 1 in each
         * byte, and subtracting it sets the top bit of a zero byte. With fewer than eight bytes
         * left, the word 0 fails this test. */
        uint64_t word = len - at >= 8 ? kho_load64(bytes + at) : 0;
        uint64_t stops = (word | (word - ones)) & ones << 7;
        if (stops == 0) {
            at += 8;
            continue;
        }

        /* A borrow marks only bytes after a zero, so the first mark is exact. */
        at += (size_t)__builtin_ctzll(stops) / 8;
        uint8_t first = bytes[at];
        if (first >= 1 && first < 0x80) {
            at++;
            continue;
        }

        size_t size = first >= 0xF0 ? 4 : first >= 0xE0 ? 3 : 2;

        /* A lower first byte continues a character or begins an overlong form. A higher one would
         * exceed U+10FFFF. */
        if (first < 0xC2 || first > 0xF4 || len - at < size)
            return at;

        /* The range of the second byte excludes overlong forms and surrogates (RFC 3629). */
        uint8_t low = first == 0xE0 ? 0xA0 : first == 0xF0 ? 0x90 : 0x80;
        uint8_t high = first == 0xED ? 0x9F : first == 0xF4 ? 0x8F : 0xBF;
        for (size_t i = 1; i < size; i++, low = 0x80, high = 0xBF)
            if (bytes[at + i] < low || bytes[at + i] > high)
                return at;
        at += size;
    }
    return at;
}
