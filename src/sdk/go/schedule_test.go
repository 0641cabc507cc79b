package xcron_test

import (
	"encoding/json"
	"testing"

	"xcron"
)

func TestAnIntervalIsWrittenBackWithItsMeaning(t *testing.T) {
	for read, written := range map[string]string{"3mo": "3mo", "14d": "14d", "24h": "86400000ms"} {
		var schedule xcron.Schedule
		equal(t, json.Unmarshal([]byte(`{"timezone":"Europe/Berlin","every":"`+read+`"}`), &schedule), nil)
		equal(t, string(must(json.Marshal(schedule))), `{"timezone":"Europe/Berlin","every":"`+written+`"}`)
	}
}

func TestALocalIntervalIsSentAsWritten(t *testing.T) {
	sent := must(json.Marshal(xcron.EveryLocal("2w", "2100-01-08 09:00", "Europe/Berlin")))
	equal(t, string(sent), `{"timezone":"Europe/Berlin","start_at":"2100-01-08 09:00","every":"2w"}`)
}
