package xcron;

import com.fasterxml.jackson.databind.DeserializationFeature;
import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import com.fasterxml.jackson.databind.SerializationFeature;
import com.fasterxml.jackson.databind.cfg.JsonNodeFeature;
import com.fasterxml.jackson.databind.node.ObjectNode;
import com.fasterxml.jackson.databind.node.TextNode;
import com.fasterxml.jackson.datatype.jsr310.JavaTimeModule;
import java.io.IOException;
import java.lang.reflect.Type;
import java.nio.charset.StandardCharsets;

/** JSON conversion with the SDK's own mapper, so that an application's naming strategy cannot rename API fields. */
final class Json {
    static final ObjectMapper MAPPER = new ObjectMapper()
            .registerModule(new JavaTimeModule())
            .disable(SerializationFeature.WRITE_DATES_AS_TIMESTAMPS)
            .disable(DeserializationFeature.FAIL_ON_UNKNOWN_PROPERTIES)
            // Keep decimals exact, including trailing zeros, because they may be amounts of money.
            .enable(DeserializationFeature.USE_BIG_DECIMAL_FOR_FLOATS)
            .configure(JsonNodeFeature.STRIP_TRAILING_BIGDECIMAL_ZEROES, false);

    /** A request body that is already serialized as JSON, and is sent unchanged. */
    record Encoded(String text) { }

    private Json() { }

    static ObjectNode object() {
        return MAPPER.createObjectNode();
    }

    static JsonNode tree(Object value) {
        // Most values are strings, for which the mapper's serializer and parser are a detour.
        return value instanceof String text ? TextNode.valueOf(text) : MAPPER.valueToTree(value);
    }

    static byte[] bytes(Object value) {
        String text = switch (value) {
            case Encoded encoded -> encoded.text;
            case JsonNode node -> node.toString();
            default -> tree(value).toString();
        };
        return text.getBytes(StandardCharsets.UTF_8);
    }

    /** Returns a missing node for anything that is not JSON. */
    static JsonNode parse(byte[] bytes) {
        try {
            return MAPPER.readTree(bytes);
        } catch (IOException e) {
            return MAPPER.missingNode();
        }
    }

    static <T> T as(JsonNode node, Type type) {
        if (node.isMissingNode()) {
            throw new IllegalArgumentException("the body is empty, or not JSON");
        }
        if (node.isNull() && MAPPER.constructType(type).isPrimitive()) {
            throw new IllegalArgumentException("there is no body, but the handler takes a " + type.getTypeName());
        }

        try {
            return MAPPER.readValue(MAPPER.treeAsTokens(node), MAPPER.constructType(type));
        } catch (IOException e) {
            throw new IllegalArgumentException(e.getMessage(), e);
        }
    }
}
