package xcron_test

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// scripts/sdk-go.sh runs the example's tests, so an exact quotation is tested too.
func TestTheREADMEQuotesTheExample(t *testing.T) {
	var example strings.Builder
	for _, path := range must(filepath.Glob("_example/*")) {
		example.Write(must(os.ReadFile(path)))
	}

	readme := string(must(os.ReadFile("README.md")))
	blocks := regexp.MustCompile("(?s)```(?:go|yaml)\n(.*?)```").FindAllStringSubmatch(readme, -1)
	if len(blocks) == 0 {
		t.Fatal("the README has no code")
	}

	for _, block := range blocks {
		if !strings.Contains(example.String(), block[1]) {
			t.Errorf("not in _example:\n%s", block[1])
		}
	}
}
