package api

import (
	"context"
	"net/url"
	"slices"
)

// AfterKey makes List and Settings continue behind a key, such as the last one of a list that was cut.
func AfterKey(key string) ReadOption { return func(q url.Values) { q.Set("after", key) } }

// ListAll is List for any number of keys, page by page. It ends after limit keys, unless that is 0.
//
// Keys may change between two pages. The result has the freshness of the oldest page, so a Watch from its
// Index plus 1 misses no change. It may repeat changes that later pages have already.
func (c *Client) ListAll(ctx context.Context, prefix string, limit int, options ...ReadOption) (Entries, error) {
	all := Entries{Entries: []Entry{}}
	for next := slices.Clip(options); ; {
		size := MaxListLimit
		if limit > 0 {
			size = min(size, limit-len(all.Entries))
		}
		page, err := c.List(ctx, prefix, append(next, Limit(size))...)
		if err != nil {
			return Entries{}, err
		}
		if len(all.Entries) == 0 || page.Index < all.Index {
			all.Freshness = page.Freshness
		}
		all.Entries, all.More = append(all.Entries, page.Entries...), page.More
		if !page.More || len(page.Entries) == 0 || len(all.Entries) == limit {
			return all, nil
		}
		next = append(slices.Clip(options), AfterKey(string(all.Entries[len(all.Entries)-1].Key)))
	}
}

// AllSettings is Settings for any amount of them, page by page as in ListAll.
func (c *Client) AllSettings(ctx context.Context, prefix string, options ...ReadOption) (Settings, error) {
	all, err := c.Settings(ctx, prefix, options...)
	for page := all; err == nil && page.More && len(page.Settings) > 0; {
		last := page.Settings[len(page.Settings)-1].Key
		page, err = c.Settings(ctx, prefix, append(slices.Clip(options), AfterKey(last))...)
		all.Settings, all.More = append(all.Settings, page.Settings...), page.More
		if page.Index < all.Index {
			all.Freshness = page.Freshness
		}
	}
	return all, err
}
