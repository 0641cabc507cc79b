package xcron;

import java.nio.charset.StandardCharsets;
import java.security.GeneralSecurityException;
import java.security.MessageDigest;
import java.time.Instant;
import java.util.ArrayList;
import java.util.Base64;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.regex.Pattern;
import javax.crypto.Mac;
import javax.crypto.spec.SecretKeySpec;

/** Verifies Standard Webhooks signatures. */
final class Verifier {
    private static final long TOLERANCE_SECS = 300;
    private static final Pattern ID = Pattern.compile("[\\w-]+");
    private static final Pattern TIMESTAMP = Pattern.compile("\\d{1,15}");

    private final List<SecretKeySpec> keys = new ArrayList<>();

    Verifier(String secrets) {
        for (String secret : Objects.toString(secrets, "").strip().split("[\\s,]+")) {
            if (!secret.matches("whsec_[A-Za-z0-9+/]{4,}={0,2}")) {
                throw new IllegalArgumentException("a secret is 'whsec_' and base64, as `xcron secret URL` prints it");
            }
            keys.add(new SecretKeySpec(Base64.getDecoder().decode(secret.substring("whsec_".length())), "HmacSHA256"));
        }
    }

    boolean accepts(Map<String, String> headers, byte[] body, Instant now) {
        String id = headers.getOrDefault("webhook-id", "");
        String timestamp = headers.getOrDefault("webhook-timestamp", "");
        // Reject dots in the id: the signed text could otherwise be split into another id, timestamp and body.
        if (!ID.matcher(id).matches() || !TIMESTAMP.matcher(timestamp).matches()
                || Math.abs(now.getEpochSecond() - Long.parseLong(timestamp)) > TOLERANCE_SECS) {
            return false;
        }

        String[] signatures = headers.getOrDefault("webhook-signature", "").split(" ");
        for (SecretKeySpec key : keys) {
            byte[] expected = sign(key, id + "." + timestamp + ".", body);
            for (String signature : signatures) {
                if (MessageDigest.isEqual(expected, signature.getBytes(StandardCharsets.UTF_8))) {
                    return true;
                }
            }
        }
        return false;
    }

    private static byte[] sign(SecretKeySpec key, String prefix, byte[] body) {
        try {
            Mac mac = Mac.getInstance(key.getAlgorithm());
            mac.init(key);
            mac.update(prefix.getBytes(StandardCharsets.UTF_8));
            return ("v1," + Base64.getEncoder().encodeToString(mac.doFinal(body))).getBytes(StandardCharsets.UTF_8);
        } catch (GeneralSecurityException e) {
            throw new IllegalStateException(e);
        }
    }
}
