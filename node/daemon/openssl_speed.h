/* openssl_speed.h: tells whether a newer OpenSSL would encrypt much faster on this CPU. */
#ifndef KHO_NODE_DAEMON_OPENSSL_SPEED_H
#define KHO_NODE_DAEMON_OPENSSL_SPEED_H

/* Returns true if this CPU has all that OpenSSL's widest code for AES-GCM needs. VAES without
 * AVX-512, as in AMD's Zen 3, is not enough. */
static inline bool openssl_speed_cpu_is_wide(void)
{
#ifdef __x86_64__
    return __builtin_cpu_supports("avx512f") && __builtin_cpu_supports("avx512dq") &&
           __builtin_cpu_supports("avx512bw") && __builtin_cpu_supports("avx512vl") &&
           __builtin_cpu_supports("vaes") && __builtin_cpu_supports("vpclmulqdq");
#else
    return false;
#endif
}

/* Returns what to say after OpenSSL's version, which is "" if no newer one would help. `version`
 * has the format of OpenSSL_version_num(). */
static inline const char *openssl_speed_advice(unsigned long version, bool cpu_is_wide)
{
    const unsigned long first_wide = 0x30100000; /* 3.1.0 */
    if (!cpu_is_wide || version >= first_wide)
        return "";
    return "; OpenSSL 3.1 or later would encrypt up to four times as fast on this CPU, which helps "
           "with large values; Debian 13 has such a version";
}

#endif
