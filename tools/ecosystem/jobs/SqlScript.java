import java.nio.file.Files;
import java.nio.file.Path;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import org.apache.flink.table.api.EnvironmentSettings;
import org.apache.flink.table.api.TableEnvironment;

/** Runs a file of SQL statements on an embedded Flink cluster. The argument is the file. */
public final class SqlScript {
  // Only Flink's SQL client executes SET, and that client needs a separate cluster.
  private static final Pattern SET = Pattern.compile("SET '(.+)' = '(.*)'");

  public static void main(String[] arguments) throws Exception {
    TableEnvironment tables = TableEnvironment.create(EnvironmentSettings.inStreamingMode());
    for (String statement : Files.readString(Path.of(arguments[0])).strip().split(";")) {
      Matcher setting = SET.matcher(statement.strip());
      if (setting.matches()) {
        tables.getConfig().set(setting.group(1), setting.group(2));
      } else {
        tables.executeSql(statement).await();
      }
    }
  }
}
