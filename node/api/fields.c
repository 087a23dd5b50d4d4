/* Strings are allocated one by one, since the lists are small and built only on request. */
#include "node/api/fields.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "fsm/base/alloc.h"
#include "fsm/base/check.h"

#define FIELDS_CAP_FIRST 64u

static struct proto_field *lookup(const struct fields *fields, const char *name);
static struct proto_field *append(struct fields *fields, const char *name,
                                  enum proto_value_kind kind);

void fields_init(struct fields *fields)
{
    *fields = (struct fields){0};
}

void fields_deinit(struct fields *fields)
{
    for (uint32_t i = 0; i < fields->count; i++) {
        /* The list owns the string, although the slice's pointer is const. */
        free((void *)(uintptr_t)fields->items[i].text.base);
    }
    free(fields->items);
    free(fields->histograms);
    fields_init(fields);
}

void fields_add_u64(struct fields *fields, const char *name, uint64_t number)
{
    append(fields, name, PROTO_VALUE_KIND_U64)->number = number;
}

void fields_add_bool(struct fields *fields, const char *name, bool value)
{
    append(fields, name, PROTO_VALUE_KIND_BOOL)->number = value ? 1 : 0;
}

void fields_add_text(struct fields *fields, const char *name, const char *text)
{
    char *copy = strdup(text);
    CHECK(copy != nullptr);
    append(fields, name, PROTO_VALUE_KIND_TEXT)->text = slice_text(copy);
}

void fields_add_histogram(struct fields *fields, const char *name, const struct histogram *values)
{
    struct field_histogram *histograms =
        xrealloc(fields->histograms, (fields->histogram_count + 1) * sizeof *histograms);
    histograms[fields->histogram_count++] = (struct field_histogram){name, *values};
    fields->histograms = histograms;
}

void fields_add_id(struct fields *fields, const char *name, uint64_t id)
{
    char text[17];
    (void)snprintf(text, sizeof text, "%016" PRIx64, id);
    fields_add_text(fields, name, text);
}

const char *fields_text(const struct fields *fields, const char *name)
{
    const struct proto_field *field = lookup(fields, name);
    return field != nullptr && field->text.base != nullptr ? (const char *)field->text.base : "";
}

void fields_cut_text(struct fields *fields, const char *name, const char *part)
{
    struct proto_field *field = lookup(fields, name);
    if (field == nullptr || field->text.base == nullptr) {
        return;
    }
    char *found = strstr((const char *)field->text.base, part);
    if (found != nullptr) {
        *found = '\0'; /* the list owns the string */
        field->text = slice_text((const char *)field->text.base);
    }
}

const struct proto_field *fields_find(const struct fields *fields, const char *name)
{
    const struct proto_field *field = lookup(fields, name);
    CHECK(field != nullptr);
    return field;
}

static struct proto_field *lookup(const struct fields *fields, const char *name)
{
    for (uint32_t i = 0; i < fields->count; i++) {
        if (slice_equal(fields->items[i].name, slice_text(name))) {
            return &fields->items[i];
        }
    }
    return nullptr;
}

static struct proto_field *append(struct fields *fields, const char *name,
                                  enum proto_value_kind kind)
{
    CHECK(fields->count < FIELDS_MAX);
    if (fields->count == fields->cap) {
        uint32_t cap = fields->cap == 0 ? FIELDS_CAP_FIRST : fields->cap * 2;
        struct proto_field *items = xrealloc(fields->items, cap * sizeof *items);
        fields->items = items;
        fields->cap = cap;
    }
    struct proto_field *field = &fields->items[fields->count++];
    *field = (struct proto_field){.name = slice_text(name), .kind = kind};
    return field;
}
