package example.ticketing;

import java.util.ArrayList;
import java.util.Collection;
import java.util.HexFormat;
import java.util.List;

/**
 * A contract between the workers of all releases and languages (client-rules.md §14.2, §14.3). A change to the group's
 * hash or to deal needs another group key.
 */
final class Deal {
  private Deal() {}

  /** Returns the keys without duplicates, sorted by their UTF-8 bytes. */
  static List<String> distinctKeys(Collection<String> keys) {
    return keys.stream().distinct().sorted(Keys::compare).toList();
  }

  /**
   * Returns the key on which the workers of these distinct, sorted keys meet. It begins with the first key, so it has
   * that key's permission and quota.
   */
  static String groupKey(List<String> keys) {
    return keys.getFirst() + "/workers-" + HexFormat.of().formatHex(Wire.sha256(String.join(" ", keys)), 0, 4);
  }

  static String seatKey(String group, int seat) {
    return group + "/" + seat;
  }

  /**
   * Returns the shares of n seats, whose sizes differ by at most 1. It adds one seat at a time, which takes the keys
   * that the earlier seats then have too many. So a new seat moves no other key.
   */
  static List<List<String>> deal(List<String> keys, int n) {
    List<List<String>> shares = new ArrayList<>(List.of(keys));
    for (int seats = 2; seats <= n; seats++) {
      List<String> taken = new ArrayList<>();
      for (int seat = 0; seat < shares.size(); seat++) {
        List<String> share = shares.get(seat);
        int size = Math.ceilDiv(keys.size() - seat, seats);
        if (share.size() > size) {
          taken.addAll(share.subList(size, share.size()));
          shares.set(seat, share.subList(0, size));
        }
      }
      shares.add(taken);
    }
    return shares;
  }
}
