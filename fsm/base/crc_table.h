/* Tables for computing a CRC-32 eight bytes at a time, built by the compiler.
 *
 * Row k of such a table says what each value of a byte contributes from k bytes before the end. A
 * CRC is linear, so an entry is the sum of those of its bits: CRC_ROW takes these eight numbers,
 * lowest bit first, and gives the initializer of all 256. */
#ifndef FSM_BASE_CRC_TABLE_H_
#define FSM_BASE_CRC_TABLE_H_

#define CRC_BIT(i, b, value) ((((i) >> (b)) & 1u) * (value))
#define CRC_ENTRY(i, a, b, c, d, e, f, g, h)                                                       \
    CRC_BIT(i, 0, a) ^ CRC_BIT(i, 1, b) ^ CRC_BIT(i, 2, c) ^ CRC_BIT(i, 3, d) ^ CRC_BIT(i, 4, e) ^ \
        CRC_BIT(i, 5, f) ^ CRC_BIT(i, 6, g) ^ CRC_BIT(i, 7, h)
#define CRC_ENTRIES_4(i, ...)                                                                      \
    CRC_ENTRY(i, __VA_ARGS__), CRC_ENTRY(i + 1u, __VA_ARGS__), CRC_ENTRY(i + 2u, __VA_ARGS__),     \
        CRC_ENTRY(i + 3u, __VA_ARGS__)
#define CRC_ENTRIES_16(i, ...)                                                                     \
    CRC_ENTRIES_4(i, __VA_ARGS__), CRC_ENTRIES_4(i + 4u, __VA_ARGS__),                             \
        CRC_ENTRIES_4(i + 8u, __VA_ARGS__), CRC_ENTRIES_4(i + 12u, __VA_ARGS__)
#define CRC_ENTRIES_64(i, ...)                                                                     \
    CRC_ENTRIES_16(i, __VA_ARGS__), CRC_ENTRIES_16(i + 16u, __VA_ARGS__),                          \
        CRC_ENTRIES_16(i + 32u, __VA_ARGS__), CRC_ENTRIES_16(i + 48u, __VA_ARGS__)
#define CRC_ROW(...)                                                                               \
    {CRC_ENTRIES_64(0u, __VA_ARGS__), CRC_ENTRIES_64(64u, __VA_ARGS__),                            \
     CRC_ENTRIES_64(128u, __VA_ARGS__), CRC_ENTRIES_64(192u, __VA_ARGS__)}

#endif
