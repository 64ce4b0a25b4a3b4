/* fuzz_encrypted.c: runs the checks of fuzz_recover.c on the directory of an encrypted store. The
 * edits then stand for an attacker who has the disk but no master key, and who recomputes every
 * checksum. Two properties that fixed checksums would otherwise void must still hold:
 *
 * - The value of a key and version is what was written.
 * - A key that the manifest proves durable is not reported as absent or older, unless its partition
 *   has a damage marker, or the map was forged. The map is not authenticated. */
#define ENCRYPTED true
#include "tests/fuzz/fuzz_recover.c" // NOLINT(bugprone-suspicious-include)
