/* The checksum of SQLite's write-ahead log, for lib/dbaccessor/member/replica/wal_checksum.py. */

#include <endian.h>
#include <stddef.h>
#include <stdint.h>
#include <string.h>

/* Continue the two sums over `data`. The result has the first sum in its upper half. */
__attribute__((visibility("default"))) uint64_t dbaccessor_wal_checksum(const char *data, size_t size, uint32_t first,
									uint32_t second)
{
	uint32_t words[2];

	for (size_t offset = 0; offset + sizeof words <= size; offset += sizeof words) {
		memcpy(words, data + offset, sizeof words);
		first += le32toh(words[0]) + second;
		second += le32toh(words[1]) + first;
	}
	return (uint64_t)first << 32 | second;
}
