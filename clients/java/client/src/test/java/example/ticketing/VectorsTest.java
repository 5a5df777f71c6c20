package example.ticketing;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.google.gson.Gson;
import com.google.gson.JsonElement;
import com.google.gson.JsonObject;
import com.google.gson.JsonParser;
import java.io.IOException;
import java.net.ProtocolException;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.Arrays;
import java.util.HexFormat;
import java.util.List;
import org.junit.jupiter.api.Test;

class VectorsTest {
  private static List<JsonObject> vectors(String... groups) throws IOException {
    JsonObject all = JsonParser.parseString(Files.readString(Path.of("../../vectors.json"))).getAsJsonObject();
    return Arrays.stream(groups).flatMap(group -> all.getAsJsonArray(group).asList().stream())
        .map(JsonElement::getAsJsonObject).toList();
  }

  private static String text(JsonObject v, String field) {
    return Driver.text(v, field);
  }

  private static long number(JsonObject v, String field) {
    return Long.parseUnsignedLong(text(v, field));
  }

  private static ByteBuffer bytes(JsonObject v) {
    return ByteBuffer.wrap(HexFormat.of().parseHex(text(v, "bytes")));
  }

  private static Inspection inspection(JsonObject v) {
    return new Inspection(Driver.texts(v, "names"), v.get("holders").getAsInt(), v.get("waiters").getAsInt(),
        v.get("limit").getAsInt(), v.get("largest").getAsInt(), Duration.ofMillis(number(v, "left_ms")),
        v.get("kept").getAsBoolean(), v.get("reserved").getAsBoolean(), v.get("own").getAsBoolean(),
        v.get("paused").getAsBoolean());
  }

  @Test
  void keys() throws IOException {
    for (JsonObject v : vectors("text_keys")) {
      assertEquals(text(v, "key"), Keys.check(Keys.of(text(v, "text"))));
    }
    for (JsonObject v : vectors("keys")) {
      if (v.get("valid").getAsBoolean()) {
        assertEquals(text(v, "key"), Keys.check(text(v, "key")));
      } else {
        assertThrows(IllegalArgumentException.class, () -> Keys.check(text(v, "key")));
      }
    }
    assertEquals("%ED%BF%BF%ED%A0%80", Keys.of("\udfff\ud800"));
    assertThrows(IllegalArgumentException.class, () -> Keys.check("\ud800"));
  }

  @Test
  void spreads() throws IOException {
    for (JsonObject v : vectors("spreads")) {
      List<String> keys = Deal.distinctKeys(Driver.texts(v, "keys"));
      List<?> shares = new Gson().fromJson(v.get("shares"), List.class);
      assertEquals(text(v, "group"), Deal.groupKey(keys));
      assertEquals(shares, Deal.deal(keys, shares.size()));
    }
  }

  @Test
  void handshake() throws IOException {
    for (JsonObject v : vectors("digests")) {
      byte[] secret = text(v, "secret").getBytes(UTF_8);
      assertEquals(text(v, "digest"), new Wire.Greeting(true, text(v, "nonce")).digest(secret));
    }
    for (JsonObject v : vectors("greetings")) {
      String line = text(v, "line");
      if (v.has("malformed")) {
        assertThrows(ProtocolException.class, () -> Wire.Greeting.parse(line));
      } else {
        assertEquals(new Wire.Greeting(v.get("secret").getAsBoolean(), text(v, "nonce")), Wire.Greeting.parse(line));
      }
    }
  }

  @Test
  void requests() throws IOException {
    for (JsonObject v : vectors("requests", "extension_requests", "level2_requests")) {
      if ("AKQ".indexOf(bytes(v).get()) >= 0 || v.has("channel") && number(v, "channel") != 0) {
        continue; // the client sends W and X instead, and has only channel 0
      }
      String keys = text(v, v.has("key") ? "key" : "keys");
      int limit = v.has("limit") ? v.get("limit").getAsInt() : 0;
      byte[] frame = switch (text(v, "op")) {
        case "hello" ->
            v.has("id") ? Wire.hello(text(v, "id"), text(v, "name")) : Wire.secondHello(v.get("generation").getAsInt());
        case "release" -> Wire.request('R', number(v, "token"), keys);
        case "cancel" -> Wire.request('C', number(v, "owner"), keys);
        case "extend" -> Wire.extend(number(v, "token"), number(v, "seconds"), limit,
            "true".equals(text(v, "keep")) ? Wire.Mode.KEEP : Wire.Mode.SET, 0, keys);
        case "renew" -> Wire.extend(number(v, "token"), number(v, "seconds"), limit, Wire.Mode.RENEW, 0, keys);
        case "inspect" -> Wire.request('I', number(v, "owner"), keys);
        default -> Wire.acquire(number(v, "wait_ms"), v.get("lease").getAsInt(), limit, number(v, "owner"),
            v.get("mix").getAsBoolean() ? Wire.MIX_LIMITS : 0, number(v, "waited_ms"), number(v, "clock_ms"), keys);
      };
      assertEquals(text(v, "bytes"), HexFormat.of().formatHex(frame));
    }
  }

  @Test
  void replies() throws IOException {
    for (JsonObject v : vectors("replies", "extension_replies", "level2_replies")) {
      for (int size = 0; size < bytes(v).limit(); size++) {
        assertNull(Reply.parse(bytes(v).limit(size)));
      }
      Reply reply = Reply.parse(bytes(v));
      assertEquals(text(v, "op").charAt(0), reply.op());
      if (reply.op() == 'I') {
        assertEquals(inspection(v), Inspection.of(reply));
      } else {
        assertEquals(text(v, "text"), reply.text());
      }
      if (reply.op() == 'F') {
        assertEquals(number(v, "reason"), reply.reason());
        assertTrue(reply.answers(text(v, "request").charAt(0)), v.toString());
      }
      assertTrue(!v.has("token") || reply.token() == number(v, "token"), v.toString());
      assertTrue(!v.has("owner") || reply.id() == number(v, "owner"), v.toString());
    }
    for (JsonObject v : vectors("malformed_replies")) {
      assertThrows(ProtocolException.class, () -> Reply.parse(bytes(v)), text(v, "why"));
    }
  }
}
