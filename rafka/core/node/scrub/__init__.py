"""The scrub: a slow background check of the stored records that nobody reads."""
