/* Writes and reads SQLite's values as MessagePack, which Python's msgspec handles at the speed of C. */

#ifndef DBACCESSOR_MSGPACK_H
#define DBACCESSOR_MSGPACK_H

#include <sqlite3.h>
#include <stdbool.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>

/* The first byte of a value. Each further width of a type has the next number. */
enum {
	MP_FIXARRAY = 0x90,
	MP_FIXSTR = 0xa0,
	MP_NIL = 0xc0,
	MP_BIN8 = 0xc4,
	MP_BIN32 = 0xc6,
	MP_FLOAT64 = 0xcb,
	MP_UINT8 = 0xcc,
	MP_UINT64 = 0xcf,
	MP_INT8 = 0xd0,
	MP_INT64 = 0xd3,
	MP_STR8 = 0xd9,
	MP_STR32 = 0xdb,
	MP_ARRAY16 = 0xdc,
	MP_ARRAY32 = 0xdd,
	MP_NEGATIVE_FIXINT = 0xe0,
};

#define MP_MAX_KEPT_BYTES (1 << 20)

/* A growing message. Check `lacks_memory` once, after the last value. */
struct mp_writer {
	unsigned char *data;
	size_t size;
	size_t capacity;
	bool lacks_memory;
};

static inline void mp_clear(struct mp_writer *w)
{
	if (w->capacity > MP_MAX_KEPT_BYTES) {
		free(w->data);
		w->data = NULL;
		w->capacity = 0;
	}
	w->size = 0;
	w->lacks_memory = false;
}

/* Return the place for so many more bytes, or NULL. */
static inline unsigned char *mp_extend(struct mp_writer *w, size_t size)
{
	if (size > w->capacity - w->size) {
		size_t capacity = 2 * w->capacity + size;
		unsigned char *data = realloc(w->data, capacity);
		if (data == NULL) {
			w->lacks_memory = true;
			return NULL;
		}
		w->data = data;
		w->capacity = capacity;
	}
	w->size += size;
	return w->data + w->size - size;
}

static inline void mp_store_number(unsigned char *place, uint64_t number, size_t width)
{
	for (size_t i = 0; i < width; i++) {
		place[i] = (unsigned char)(number >> 8 * (width - 1 - i));
	}
}

static inline void mp_put_head(struct mp_writer *w, unsigned char tag, uint64_t number, size_t width)
{
	unsigned char *place = mp_extend(w, 1 + width);
	if (place != NULL) {
		place[0] = tag;
		mp_store_number(place + 1, number, width);
	}
}

/* Begin an array. Return its offset for mp_set_count. */
static inline size_t mp_put_array(struct mp_writer *w, int count)
{
	size_t offset = w->size;
	mp_put_head(w, MP_ARRAY32, (uint64_t)count, 4);
	return offset;
}

static inline void mp_set_count(struct mp_writer *w, size_t array, int count)
{
	if (!w->lacks_memory) {
		mp_store_number(w->data + array + 1, (uint64_t)count, 4);
	}
}

static inline void mp_put_integer(struct mp_writer *w, int64_t number)
{
	mp_put_head(w, MP_INT64, (uint64_t)number, 8);
}

/* `tag` is MP_STR32 or MP_BIN32. */
static inline void mp_put_bytes(struct mp_writer *w, unsigned char tag, const void *data, size_t size)
{
	mp_put_head(w, tag, size, 4);
	unsigned char *place = size > 0 ? mp_extend(w, size) : NULL;
	if (place != NULL) {
		memcpy(place, data, size);
	}
}

static inline void mp_put_string(struct mp_writer *w, const char *text)
{
	if (text == NULL) {
		mp_put_head(w, MP_NIL, 0, 0);
	} else {
		mp_put_bytes(w, MP_STR32, text, strlen(text));
	}
}

static inline void mp_put_value(struct mp_writer *w, sqlite3_value *value)
{
	int type = sqlite3_value_type(value);
	if (type == SQLITE_INTEGER) {
		mp_put_integer(w, sqlite3_value_int64(value));
	} else if (type == SQLITE_FLOAT) {
		double real = sqlite3_value_double(value);
		uint64_t bits;
		memcpy(&bits, &real, sizeof bits);
		mp_put_head(w, MP_FLOAT64, bits, 8);
	} else if (type == SQLITE_NULL) {
		mp_put_head(w, MP_NIL, 0, 0);
	} else if (type == SQLITE_BLOB && sqlite3_value_bytes(value) == 0) {
		mp_put_head(w, MP_BIN32, 0, 4); /* SQLite has no address for an empty blob. */
	} else {
		const void *data = type == SQLITE_TEXT ? sqlite3_value_text(value) : sqlite3_value_blob(value);
		if (data == NULL) {
			w->lacks_memory = true;
			return;
		}
		mp_put_bytes(w, type == SQLITE_TEXT ? MP_STR32 : MP_BIN32, data, (size_t)sqlite3_value_bytes(value));
	}
}

/* The functions below advance `*at`. They check no length, because msgspec has written the message in this process. */

struct mp_value {
	int type; /* SQLite's, or 0 if SQLite has none for this value. */
	int64_t integer;
	double real;
	const char *data;
	size_t size;
};

static inline uint64_t mp_take_number(const unsigned char **at, int width)
{
	uint64_t number = 0;
	for (int i = 0; i < width; i++) {
		number = number << 8 | *(*at)++;
	}
	return number;
}

/* Return the number of the array's values. */
static inline int mp_take_array(const unsigned char **at)
{
	int tag = *(*at)++;
	return tag < MP_ARRAY16 ? tag - MP_FIXARRAY : (int)mp_take_number(at, 2 << (tag - MP_ARRAY16));
}

static inline struct mp_value mp_take_value(const unsigned char **at)
{
	struct mp_value value = { .type = SQLITE_INTEGER };
	int tag = *(*at)++;
	if (tag <= INT8_MAX || tag >= MP_NEGATIVE_FIXINT) {
		value.integer = (int8_t)tag;
	} else if (tag >= MP_UINT8 && tag <= MP_UINT64) {
		value.integer = (int64_t)mp_take_number(at, 1 << (tag - MP_UINT8));
		value.type = value.integer < 0 ? 0 : SQLITE_INTEGER;
	} else if (tag >= MP_INT8 && tag <= MP_INT64) {
		int width = 1 << (tag - MP_INT8);
		uint64_t sign = UINT64_C(1) << (8 * width - 1);
		value.integer = (int64_t)((mp_take_number(at, width) ^ sign) - sign);
	} else if (tag == MP_FLOAT64) {
		uint64_t bits = mp_take_number(at, 8);
		value.type = SQLITE_FLOAT;
		memcpy(&value.real, &bits, sizeof bits);
	} else if (tag >= MP_FIXSTR && tag < MP_NIL) {
		value.type = SQLITE_TEXT;
		value.size = (size_t)(tag - MP_FIXSTR);
	} else if (tag >= MP_STR8 && tag <= MP_STR32) {
		value.type = SQLITE_TEXT;
		value.size = mp_take_number(at, 1 << (tag - MP_STR8));
	} else if (tag >= MP_BIN8 && tag <= MP_BIN32) {
		value.type = SQLITE_BLOB;
		value.size = mp_take_number(at, 1 << (tag - MP_BIN8));
	} else {
		value.type = tag == MP_NIL ? SQLITE_NULL : 0;
	}
	value.data = (const char *)*at;
	*at += value.size;
	return value;
}

#endif
