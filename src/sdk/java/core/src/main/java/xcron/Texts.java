package xcron;

import java.net.URLEncoder;
import java.nio.charset.StandardCharsets;
import java.security.MessageDigest;
import java.security.NoSuchAlgorithmException;
import java.util.HexFormat;
import java.util.UUID;

/** String helpers: random ids, digests, truncation and URL escaping. */
final class Texts {
    private Texts() { }

    static String randomId() {
        return UUID.randomUUID().toString().replace("-", "");
    }

    static String sha256(String text) {
        try {
            byte[] digest = MessageDigest.getInstance("SHA-256").digest(text.getBytes(StandardCharsets.UTF_8));
            return HexFormat.of().formatHex(digest);
        } catch (NoSuchAlgorithmException e) {
            throw new IllegalStateException(e);
        }
    }

    /** The short digest that names flows and databases in the timers' protocol. */
    static String digest(String text) {
        return sha256(text).substring(0, 16);
    }

    /** Truncates the text to at most {@code size} bytes of UTF-8, dropping any partial character. */
    static String clip(String text, int size) {
        byte[] bytes = text.getBytes(StandardCharsets.UTF_8);
        return new String(bytes, 0, Math.min(size, bytes.length), StandardCharsets.UTF_8).replace("\uFFFD", "");
    }

    static String escape(String text) {
        return URLEncoder.encode(text, StandardCharsets.UTF_8).replace("+", "%20");
    }
}
