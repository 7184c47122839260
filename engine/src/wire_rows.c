/* Turns the rows of a node's response into MessagePack. lib/dbaccessor/dqlite/protocol/compiled_rows.py is the caller.
 *
 * The rows come from the network. So each read is checked against the end of the input, and each write against the end
 * of the output. This code only tells that it has failed: Python then decodes the same bytes, and names the fault. */

#include "msgpack.h"

#define WORD 8
/* The longest head of a value in MessagePack. */
#define MAX_HEAD_BYTES 9

/* The only type beyond SQLite's that our own leader sends us. Python decodes the others. */
enum { SIZED_TEXT = 12 };

struct input {
	const unsigned char *next;
	size_t left;
};

__attribute__((visibility("default"))) size_t dbaccessor_convert_rows(const unsigned char *rows, size_t size,
								      size_t columns, unsigned char *output,
								      size_t capacity);

/* Take so many bytes, and the padding to a whole word. Return NULL if the input is shorter. */
static const unsigned char *take(struct input *in, uint64_t size)
{
	if (size > in->left) {
		return NULL;
	}
	size_t padding = (WORD - size % WORD) % WORD;
	if (padding > in->left - size) {
		return NULL;
	}
	const unsigned char *start = in->next;
	in->next += size + padding;
	in->left -= size + padding;
	return start;
}

static bool take_word(struct input *in, uint64_t *word)
{
	const unsigned char *bytes = take(in, WORD);
	*word = 0;
	for (int i = 0; bytes != NULL && i < WORD; i++) {
		*word |= (uint64_t)bytes[i] << 8 * i;
	}
	return bytes != NULL;
}

/* Return whether a head and so many bytes fit. The caller owns the output, so the writer must never enlarge it. */
static bool has_room(const struct mp_writer *w, size_t size)
{
	size_t room = w->capacity - w->size;
	return room >= MAX_HEAD_BYTES && room - MAX_HEAD_BYTES >= size;
}

static bool put_bytes(struct mp_writer *w, unsigned char tag, const unsigned char *bytes, size_t size)
{
	if (bytes == NULL || !has_room(w, size)) {
		return false;
	}
	mp_put_bytes(w, tag, bytes, size);
	return true;
}

static bool convert_text(struct input *in, struct mp_writer *w)
{
	size_t size = strnlen((const char *)in->next, in->left);
	return put_bytes(w, MP_STR32, take(in, (uint64_t)size + 1), size);
}

static bool convert_value(struct input *in, int type, struct mp_writer *w)
{
	if (type == SQLITE_TEXT) {
		return convert_text(in, w);
	}
	uint64_t word;
	if (!take_word(in, &word) || !has_room(w, 0)) {
		return false;
	}
	switch (type) {
	case SQLITE_INTEGER:
		mp_put_head(w, MP_INT64, word, WORD);
		return true;
	case SQLITE_FLOAT:
		mp_put_head(w, MP_FLOAT64, word, WORD);
		return true;
	case SQLITE_BLOB:
		return put_bytes(w, MP_BIN32, take(in, word), (size_t)word);
	case SIZED_TEXT:
		return put_bytes(w, MP_STR32, take(in, word), (size_t)word);
	case SQLITE_NULL:
		mp_put_head(w, MP_NIL, 0, 0);
		return true;
	default:
		return false;
	}
}

/* A row begins with the types of its values, four bits each. */
static bool convert_row(struct input *in, size_t columns, struct mp_writer *w)
{
	const unsigned char *types = take(in, (columns + 1) / 2);
	if (types == NULL || !has_room(w, 0)) {
		return false;
	}
	mp_put_array(w, (int)columns);
	for (size_t column = 0; column < columns; column++) {
		if (!convert_value(in, types[column / 2] >> column % 2 * 4 & 0xf, w)) {
			return false;
		}
	}
	return true;
}

/* Write [[value, ...], ...] into `output`, and return its length. Return 0 if the rows are invalid, or do not fit.
 *
 * `rows` has `size` bytes, without the names before them and the marker behind them. */
size_t dbaccessor_convert_rows(const unsigned char *rows, size_t size, size_t columns, unsigned char *output,
			       size_t capacity)
{
	struct input in = { rows, size };
	struct mp_writer w = { .data = output, .capacity = capacity };
	if (size > INT32_MAX || columns == 0 || columns > size / WORD || !has_room(&w, 0)) {
		return 0;
	}
	size_t array = mp_put_array(&w, 0);
	int count = 0;
	for (; in.left > 0; count++) {
		if (!convert_row(&in, columns, &w)) {
			return 0;
		}
	}
	mp_set_count(&w, array, count);
	return w.size;
}
