// Package tail keeps the end of a job's output.
package tail

import (
	"bytes"
	"strings"
	"sync"
	"unicode/utf8"
)

const (
	// BytesMax is the most output that xcron accepts.
	BytesMax = 16 << 10
	// CutMark is the first line of output whose start was dropped.
	CutMark = "[earlier output omitted]\n"
)

// Buffer is safe for concurrent use. Its zero value is empty.
type Buffer struct {
	mu    sync.Mutex
	text  []byte
	lines int
}

// AppendLine adds text and a line feed.
func (b *Buffer) AppendLine(text string) {
	text = strings.ToValidUTF8(text, "\uFFFD") + "\n"

	b.mu.Lock()
	defer b.mu.Unlock()

	b.lines += strings.Count(text, "\n")
	b.text = append(b.text, text...)
	if len(b.text) > 4*BytesMax {
		// More than BytesMax is kept, so that Tail still knows that it must cut.
		b.text = bytes.Clone(b.text[len(b.text)-2*BytesMax:])
	}
}

// Tail returns at most size bytes, and the number of line feeds ever written.
// The size must be above that of CutMark, and at most BytesMax.
func (b *Buffer) Tail(size int) (text string, lines int) {
	b.mu.Lock()
	defer b.mu.Unlock()

	if len(b.text) <= size {
		return string(b.text), b.lines
	}

	// Cut at the start of a line if there is one, because half a secret would escape xcron's redaction.
	start := len(b.text) - size + len(CutMark)
	if offset := bytes.IndexByte(b.text[start-1:len(b.text)-1], '\n'); offset >= 0 {
		start += offset
	}
	for !utf8.RuneStart(b.text[start]) {
		start++
	}
	return CutMark + string(b.text[start:]), b.lines
}
