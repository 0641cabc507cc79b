package tail

import (
	"strings"
	"testing"
)

func TestTail(t *testing.T) {
	long := strings.Repeat("x", 5*BytesMax)

	for name, test := range map[string]struct{ written, want string }{
		"short text is whole":          {"a\nb", "a\nb\n"},
		"a partial line is dropped":    {long + "\nlast", CutMark + "last\n"},
		"a line that just fits stays":  {long + "\n123\n5678", CutMark + "123\n5678\n"},
		"one line is cut at a rune":    {long + "一二三", CutMark + "二三\n"},
		"invalid bytes become visible": {"a\xff", "a\uFFFD\n"},
	} {
		var buffer Buffer
		buffer.AppendLine(test.written)

		text, lines := buffer.Tail(len(CutMark) + 9)

		if text != test.want || lines != strings.Count(test.written, "\n")+1 {
			t.Errorf("%s: got %q after %d lines", name, text, lines)
		}
	}
}
