/* Reads a point-in-time image of a shard (shard_snapshot.c) as items instead of encoded bytes. */
#pragma once

#include "store/shard.h"

/* Begins an image of the committed state. Old values that writes replace before they are read may
 * take up to `held_size_max` bytes. Returns NULL while a write is partly applied. Free the image
 * with myco_shard_image_free(). */
struct myco_shard_image *myco_image_begin_items(struct myco_shard *shard, size_t held_size_max);
/* Finds the current item, which stays valid until myco_image_drop_item() or until the shard's table
 * is replaced. Returns ENOTFOUND at the end, and EBUSY if it has made progress but must be called
 * again. ECANCELED (the table was replaced) and ENOMEM (too many old values) are final. */
int myco_image_current_item(struct myco_shard_image *image, const struct myco_table_item **item);
/* Moves on from the current item. */
void myco_image_drop_item(struct myco_shard_image *image);
