/* Lua 5.1 interns every string, and hashes at most 32 of its bytes. Strings that differ only elsewhere share a bucket, so building
 * them takes quadratic time. This seed covers all bytes, a word at a time. */

#include <stdint.h>
#include <string.h>

static uint64_t mix_word(uint64_t hash, const char *bytes) {
    uint64_t word;
    memcpy(&word, bytes, sizeof word);
    hash = (hash ^ word) * UINT64_C(0x9e3779b97f4a7c15);
    return hash ^ (hash >> 32);
}

static unsigned int seed_of(const char *bytes, size_t length) {
    /* Lua hashes shorter strings whole. They keep its seed, and with that their order in tables. */
    if (length < 32) {
        return (unsigned int)length;
    }
    const size_t last = length - sizeof(uint64_t);
    uint64_t hash = length;
    for (size_t at = 0; at < last; at += sizeof(uint64_t)) {
        hash = mix_word(hash, bytes + at);
    }
    return (unsigned int)mix_word(hash, bytes + last);
}
