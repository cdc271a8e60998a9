// Reads a JSON list of queries, and prints those that Grafana's grammar rejects.
const { parser } = require("@grafana/lezer-logql");

function hasError(query) {
  const cursor = parser.parse(query).cursor();
  do {
    if (cursor.type.isError) return true;
  } while (cursor.next());
  return false;
}

console.log(JSON.stringify(JSON.parse(require("fs").readFileSync(0, "utf8")).filter(hasError)));
