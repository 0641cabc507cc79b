package xcron_test

import (
	"encoding/json"
	"testing"

	"xcron"
)

func TestACallbackStatesTemplateOnlyIfAsked(t *testing.T) {
	equal(t, string(must(json.Marshal(xcron.Callback{URL: "u"}))), `{"url":"u"}`)
	equal(t, string(must(json.Marshal(xcron.Callback{URL: "u", Template: true}))), `{"url":"u","template":true}`)
	equal(t, string(must(json.Marshal(xcron.Callback{URL: "u", Literal: true}))), `{"url":"u","template":false}`)
}
