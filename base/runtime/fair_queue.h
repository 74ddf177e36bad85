// A two-level weighted fair queue: it is fair between clients, and between the connections of each
// client. A client is an authenticated user or, failing that, a network address.
//
// Each item has a cost, and the items of one connection stay in order. All waiting clients get an
// equal share of the total cost served, as do the connections of one client. Cheap items therefore
// overtake expensive ones, nothing starves, and a client with many items mostly delays itself. With
// equal costs, this is round robin. The algorithm is self-clocked fair queuing (Golestani, 1994).
//
// The queue is unbounded and not thread-safe. It is deterministic: the order depends neither on a
// clock nor on the numeric values of client and connection ids.
#pragma once

#include <algorithm>
#include <compare>
#include <cstddef>
#include <cstdint>
#include <list>
#include <map>
#include <optional>
#include <utility>
#include <vector>

namespace kv {

struct ConnectionId {
  uint64_t client = 0;            // RemoteAddress::number, or a hash of the authenticated user.
  const void* session = nullptr;  // Identifies the connection. It is never dereferenced.
  friend auto operator<=>(const ConnectionId&, const ConnectionId&) = default;
};

template <typename Item>
class FairQueue {
 public:
  struct Entry {
    Item item;
    ConnectionId from;
    uint64_t cost = 1;
    size_t bytes = 0;  // The memory that the item holds while it waits.
  };

  // Adds an item at the end of its connection's queue.
  void Push(Entry entry) {
    ++size_;
    bytes_ += entry.bytes;
    unswept_bytes_ += entry.bytes;
    Change(entry.from, Position::kKeep, [&](Flow& client, Connection& connection) {
      ++client.size;
      ++connection.size;
      connection.entries.push_back(std::move(entry));
    });
  }

  // The next item. The queue must not be empty.
  const Entry& front() const { return clients_.next().front(); }
  Item Pop() {
    return Remove(clients_.next().connections.next().entries.begin(), Position::kServed);
  }

  // Pops the first item, in service order, that satisfies `matches`. To bound the cost, it only
  // checks the head of up to 32 connections per client, and 512 items in total.
  template <typename Matches>
  std::optional<Item> PopFirst(Matches matches) {
    constexpr int kConnectionsMax = 32;
    int checks_left = 512;
    for (const auto& client : clients_.by_finish) {
      const auto& connections = clients_.flows.at(client.second).connections;
      int seen = 0;
      for (const auto& connection : connections.by_finish) {
        const auto entry = connections.flows.at(connection.second).entries.begin();
        if (matches(entry->item)) return Remove(entry, Position::kServed);
        if (--checks_left == 0) return std::nullopt;
        if (++seen == kConnectionsMax) break;
      }
    }
    return std::nullopt;
  }

  // An amortized RemoveIf: it does nothing until the bytes pushed since the last sweep reach both
  // 1 MiB and 1/8 of the queue. Call it before each Push, so that abandoned items don't pile up.
  template <typename Matches>
  std::vector<Item> Sweep(Matches matches) {
    constexpr size_t kLeastBytes = size_t{1} << 20;
    if (unswept_bytes_ < std::max(bytes_ / 8, kLeastBytes)) return {};
    unswept_bytes_ = 0;
    return RemoveIf(matches);
  }
  // Removes and returns the items for which `matches` is true. Looks at all items.
  template <typename Matches>
  std::vector<Item> RemoveIf(Matches matches) {
    std::vector<typename Entries::const_iterator> found;
    for (const auto& client : clients_.by_finish) {
      const auto& connections = clients_.flows.at(client.second).connections;
      for (const auto& connection : connections.by_finish) {
        const Entries& entries = connections.flows.at(connection.second).entries;
        for (auto entry = entries.begin(); entry != entries.end(); ++entry) {
          if (matches(entry->item)) found.push_back(entry);
        }
      }
    }
    std::vector<Item> removed;
    for (const auto entry : found) removed.push_back(Remove(entry, Position::kKeep));
    return removed;
  }

  // Moves a connection and its client to the back, as if they had just begun to wait.
  void Defer(ConnectionId connection) {
    Change(connection, Position::kLast, [](Client&, Connection&) {});
  }
  // Delays a client as if its next item cost `penalty` more. The penalty stays in effect until it
  // is set again or the client has no items left.
  void SetPenalty(uint64_t client, uint64_t penalty) {
    clients_.Change(client, Position::kKeep, [&](Client& flow) { flow.penalty = penalty; });
  }

  bool empty() const { return size_ == 0; }
  size_t size() const { return size_; }
  size_t SizeOf(uint64_t client) const { return clients_.SizeOf(client); }
  size_t SizeOf(ConnectionId connection) const {
    const auto client = clients_.flows.find(connection.client);
    if (client == clients_.flows.end()) return 0;
    return client->second.connections.SizeOf(connection.session);
  }

 private:
  using Entries = std::list<Entry>;
  // Where Change puts a client or connection in the service order. kKeep leaves it in place, and
  // kLast moves it to the back. kServed means that it was just served: the virtual time advances,
  // and its next item is scheduled.
  enum class Position { kKeep, kLast, kServed };

  // A flow is a client or a connection that has items waiting.
  struct Flow {
    size_t size = 0;
    uint64_t start = 0;   // The virtual time at which the next item began to wait.
    uint64_t finish = 0;  // `start` plus the cost of the next item.
    uint64_t penalty = 0;
    uint64_t sequence = 0;  // Breaks ties between flows. It is 0 for a new flow.
  };

  // The flows that compete with each other: all clients, or the connections of one client.
  template <typename Key, typename Child>
  struct Level {
    const Child& next() const { return flows.at(by_finish.begin()->second); }
    size_t SizeOf(Key key) const { return flows.contains(key) ? flows.at(key).size : 0; }

    // Calls `change` on the flow of `key`, creating the flow if needed, and then updates the flow's
    // place in the service order. A flow without items is removed.
    template <typename Function>
    void Change(Key key, Position position, Function change) {
      Child& flow = flows[key];
      by_finish.erase({flow.finish + flow.penalty, flow.sequence});
      if (position == Position::kServed) virtual_time = std::max(virtual_time, flow.finish);
      change(flow);
      if (flow.size == 0) {
        flows.erase(key);
        return;
      }
      if (flow.sequence == 0 || position != Position::kKeep) {
        // After a Pop, the flow's next item starts at the previous item's finish time, not at the
        // possibly later virtual time, so that the flow doesn't lose its turn.
        const bool continues = position == Position::kServed && flow.penalty == 0;
        flow.start = continues ? flow.finish : virtual_time;
        flow.sequence = ++last_sequence;
      }
      flow.finish = flow.start + flow.front().cost;
      by_finish[{flow.finish + flow.penalty, flow.sequence}] = key;
    }

    std::map<Key, Child> flows;
    // The service order: flows are sorted by (finish + penalty, sequence).
    std::map<std::pair<uint64_t, uint64_t>, Key> by_finish;
    uint64_t virtual_time = 0;  // The highest Flow::finish of any popped item.
    uint64_t last_sequence = 0;
  };
  struct Connection : Flow {
    const Entry& front() const { return entries.front(); }
    Entries entries;
  };
  struct Client : Flow {
    const Entry& front() const { return connections.next().front(); }
    Level<const void*, Connection> connections;
  };

  template <typename Function>
  void Change(ConnectionId id, Position position, Function change) {
    clients_.Change(id.client, position, [&](Client& client) {
      client.connections.Change(id.session, position,
                                [&](Connection& connection) { change(client, connection); });
    });
  }

  Item Remove(typename Entries::const_iterator entry, Position position) {
    --size_;
    bytes_ -= entry->bytes;
    Entries removed;
    Change(entry->from, position, [&](Flow& client, Connection& connection) {
      --client.size;
      --connection.size;
      removed.splice(removed.end(), connection.entries, entry);
    });
    return std::move(removed.front().item);
  }

  size_t size_ = 0;
  size_t bytes_ = 0;
  size_t unswept_bytes_ = 0;
  Level<uint64_t, Client> clients_;
};

}  // namespace kv
