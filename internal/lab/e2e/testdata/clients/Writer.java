import com.zaxxer.hikari.HikariDataSource;
import java.sql.SQLException;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.Executors;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicInteger;

/** Inserts numbered rows through HikariCP until its input ends. startScriptWriter describes the output. */
public class Writer {
    public static void main(String[] args) throws Exception {
        var pool = new HikariDataSource();
        pool.setJdbcUrl(args[0]);
        pool.setMaximumPoolSize(2);
        pool.setConnectionTimeout(35000);
        var numbers = new AtomicInteger();
        var stop = new CountDownLatch(1);
        var threads = Executors.newFixedThreadPool(2);
        for (int i = 0; i < 2; i++) {
            threads.submit(() -> {
                while (!stop.await(10, TimeUnit.MILLISECONDS)) {
                    write(pool, args[1], numbers.getAndIncrement());
                }
                return null;
            });
        }
        System.in.readAllBytes();
        stop.countDown();
        threads.shutdown();
        threads.awaitTermination(1, TimeUnit.MINUTES);
        pool.close();
    }

    static void write(HikariDataSource pool, String name, int n) {
        try (var conn = pool.getConnection();
                var insert = conn.prepareStatement("insert into written values (?, ?)")) {
            conn.setAutoCommit(false);
            insert.setString(1, name);
            insert.setInt(2, n);
            insert.executeUpdate();
            conn.commit();
            System.out.println(n + " ok");
        } catch (SQLException e) {
            System.out.println(n + " " + e.getSQLState() + " " + e.toString().replace('\n', ' '));
        }
    }
}
