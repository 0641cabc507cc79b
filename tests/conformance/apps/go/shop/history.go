//go:build !previous_release

package shop

import "xcron"

// The suite also builds this package with the previous release's SDK, which lacks this option.
func init() {
	withHistory = xcron.WithHistory
}
