package xcron

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"strings"
	"sync"
	"time"
)

func randomID() string {
	var id [16]byte
	rand.Read(id[:])
	return hex.EncodeToString(id[:])
}

// digest is the short hash with which all SDKs name flows, keys and databases.
func digest(text string) string {
	sum := sha256.Sum256([]byte(text))
	return hex.EncodeToString(sum[:8])
}

// isPrintableWord reports whether text has only visible ASCII characters.
func isPrintableWord(text string) bool {
	return !strings.ContainsFunc(text, func(char rune) bool { return char < '!' || char > '~' })
}

func nowMs() int64 {
	return time.Now().UnixMilli()
}

// clip returns the start of text as valid UTF-8 of at most size bytes.
func clip(text string, size int) string {
	return strings.ToValidUTF8(text[:min(len(text), size)], "")
}

// sleep waits, and returns false if ctx has ended.
func sleep(ctx context.Context, duration time.Duration) bool {
	select {
	case <-ctx.Done():
	case <-time.After(duration):
	}
	return ctx.Err() == nil
}

const cacheEntriesMax = 1000

// cache is a concurrent map that empties itself when it is full.
type cache[V any] struct {
	mu      sync.Mutex
	entries map[string]V
}

func (c *cache[V]) get(key string) V {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.entries[key]
}

func (c *cache[V]) put(key string, value V) {
	c.mu.Lock()
	defer c.mu.Unlock()

	if c.entries == nil || len(c.entries) >= cacheEntriesMax {
		c.entries = map[string]V{}
	}
	c.entries[key] = value
}

func (c *cache[V]) clear() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.entries = nil
}
