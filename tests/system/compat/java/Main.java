// Uses kvd with the Java client jetcd, with a client certificate and a password.
// ../clients_test.py runs it.

import static java.nio.charset.StandardCharsets.UTF_8;
import static java.util.concurrent.TimeUnit.SECONDS;

import io.etcd.jetcd.ByteSequence;
import io.etcd.jetcd.Client;
import io.etcd.jetcd.auth.Permission;
import io.etcd.jetcd.options.PutOption;
import io.etcd.jetcd.options.WatchOption;
import java.io.File;
import java.util.Arrays;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Future;
import java.util.concurrent.LinkedBlockingQueue;

public class Main {
  static final int PATIENCE = 90; // Seconds.

  static ByteSequence bytes(String text) {
    return ByteSequence.from(text, UTF_8);
  }

  static File file(String variable) {
    return new File(System.getenv(variable));
  }

  static <T> T await(Future<T> response) throws Exception {
    return response.get(PATIENCE, SECONDS);
  }

  static Client connect(String user, String password) throws Exception {
    var members = Arrays.stream(System.getenv("KVD_ENDPOINTS").split(","));
    return Client.builder()
        .endpoints(members.map(member -> "https://" + member).toArray(String[]::new))
        .authority("localhost") // jetcd checks this name in the certificates of all members.
        .sslContext(tls -> tls.trustManager(file("KVCTL_CACERT"))
            .keyManager(file("KVCTL_CERT"), file("KVCTL_KEY")))
        .user(bytes(user))
        .password(bytes(password))
        .build();
  }

  static void addUser(Client root) throws Exception {
    var auth = root.getAuthClient();
    var app = bytes("app");
    await(auth.roleAdd(app));
    await(auth.roleGrantPermission(app, bytes("app/"), bytes("app0"), Permission.Type.READWRITE));
    await(auth.userAdd(app, bytes("secret")));
    await(auth.userGrantRole(app, app));
  }

  static void use(Client client) throws Exception {
    var kv = client.getKVClient();
    var key = bytes("app/key");
    var refusal = await(kv.get(bytes("other")).handle((response, error) -> String.valueOf(error)));
    assert refusal.contains("permission denied") : refusal;

    var values = new LinkedBlockingQueue<ByteSequence>();
    client.getWatchClient().watch(key, WatchOption.builder().withRevision(1).build(),
        response -> response.getEvents().forEach(event -> values.add(event.getKeyValue().getValue())));
    long lease = await(client.getLeaseClient().grant(600)).getID();
    await(kv.put(key, bytes("1"), PutOption.builder().withLeaseId(lease).build()));
    assert bytes("1").equals(values.poll(PATIENCE, SECONDS));
    assert await(client.getLeaseClient().keepAliveOnce(lease)).getTTL() == 600;
    var lock = await(client.getLockClient().lock(bytes("app/lock"), lease)).getKey();
    System.out.println("passed: permissions, watches, leases and locks");

    System.out.println("kill");
    System.in.read();
    for (int attempt = 1; ; attempt++) {
      try {
        await(kv.put(key, bytes("2")));
        break;
      } catch (ExecutionException error) {
        if (attempt == PATIENCE) throw error;
        SECONDS.sleep(1);
      }
    }
    assert bytes("2").equals(values.poll(PATIENCE, SECONDS));
    assert await(kv.get(lock)).getCount() == 1 : "the lock was lost";
    System.out.println("passed: the death of a leader");
  }

  public static void main(String[] arguments) throws Exception {
    try (Client root = connect(System.getenv("KVCTL_USER"), System.getenv("KVCTL_PASSWORD"))) {
      addUser(root);
    }
    try (Client app = connect("app", "secret")) {
      use(app);
    }
  }
}
