package xcron

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"hash"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"time"
)

const signatureTolerance = 5 * time.Minute

// signingKeys verify Standard Webhooks signatures.
// Each key is a pool of its HMACs, because a new one costs more than signing a small body.
type signingKeys []*sync.Pool

func parseSecrets(secrets string) (signingKeys, error) {
	invalid := errors.New("xcron: Config.Secret must be whsec_ and base64, as `xcron secret URL` prints it")

	var keys signingKeys
	for secret := range strings.FieldsSeq(secrets) {
		encoded, hasPrefix := strings.CutPrefix(secret, "whsec_")
		key, err := base64.StdEncoding.DecodeString(encoded)
		if !hasPrefix || err != nil || len(key) == 0 {
			return nil, invalid
		}
		keys = append(keys, &sync.Pool{New: func() any { return hmac.New(sha256.New, key) }})
	}

	if len(keys) == 0 {
		return nil, invalid
	}
	return keys, nil
}

// verify returns the time at which an authentic, recent request was sent.
func (keys signingKeys) verify(header http.Header, body []byte) (time.Time, error) {
	id := header.Get("Webhook-Id")
	timestamp := header.Get("Webhook-Timestamp")
	signatures := strings.Fields(header.Get("Webhook-Signature"))
	if len(signatures) == 0 {
		return time.Time{}, errors.New("the request is not signed")
	}

	// With a dot in the id, the signed text could be split into another id, timestamp and body.
	seconds, err := strconv.ParseUint(timestamp, 10, 40)
	if err != nil || id == "" || strings.Contains(id, ".") {
		return time.Time{}, errors.New("webhook-id or webhook-timestamp is missing or invalid")
	}
	if !keys.haveSigned(id+"."+timestamp+".", body, signatures) {
		return time.Time{}, errors.New("no signature matches a secret")
	}

	sentAt := time.Unix(int64(seconds), 0)
	if time.Since(sentAt).Abs() > signatureTolerance {
		return time.Time{}, errors.New("webhook-timestamp is too far from the receiver's clock")
	}
	return sentAt, nil
}

func (keys signingKeys) haveSigned(prefix string, body []byte, signatures []string) bool {
	for _, key := range keys {
		mac := key.Get().(hash.Hash)
		mac.Reset()
		mac.Write([]byte(prefix))
		mac.Write(body)
		expected := base64.StdEncoding.AppendEncode([]byte("v1,"), mac.Sum(nil))
		key.Put(mac)

		for _, signature := range signatures {
			if hmac.Equal([]byte(signature), expected) {
				return true
			}
		}
	}
	return false
}
