import { Dialog } from "../../ui/dialog";

const EXAMPLES = [
  ["timeout", "contain this text in any value"],
  ['"connection reset"', "contain this phrase"],
  ["word=<502>", "contain this whole word"],
  ["service=shop", "have this value in the field"],
  ["service!=shop", "have another value, or lack the field"],
  ["service in (shop, cart)", "have one of these values"],
  ["path=/orders/*", "match a pattern, where * is any text"],
  ["exception=*", "have the field"],
  ["status>=500", "have a number of at least 500"],
  ["status=5xx", "have a status from 500 to 599"],
  ["paid_at>2026-01-31T12:00Z", "have a later time in the field"],
  ["level>=warning", "have this level or a more severe one"],
  ['message~"order \\d+"', "match a regular expression"],
  ["user===ann", "are counted under this value"],
  ['paired=<"items.sku===tea items.size===S">', "have these values in one element of an array"],
  ['@pattern="Order <*> failed"', "have this pattern"],
  ['@route="/orders/<*>"', "have this path, with any ids"],
  ["@duration_ms>500", "report a longer duration, in any unit"],
  ['extract=<"took <ms> ms"> ms>500', "have a number above 500 in place of <ms>"],
  ["@partition=0 @offset<100", "are stored at these positions"],
  ["shop timeout", "match both terms"],
  ["shop OR cart", "match at least one term"],
  ["NOT (healthz OR ping)", "do not match"],
];

export function SyntaxDialog({ onClose }: { onClose: () => void }) {
  return (
    <Dialog title="A query finds the lines that…" onClose={onClose}>
      <dl className="reference">
        {EXAMPLES.map(([query, meaning]) => (
          <div key={query}>
            <dt>
              <code>{query}</code>
            </dt>
            <dd>{meaning}</dd>
          </div>
        ))}
      </dl>
      <p className="muted">
        Fields come from JSON, name=value pairs and common formats, such as those of nginx and
        syslog. Letter case matters only in the values of events. Write a nested field as{" "}
        <code>http.method</code>, a header as <code>headers.NAME</code>, the key as <code>key</code>{" "}
        and the topic as <code>@topic</code>. In the first box, <code>@logs</code> selects all log
        topics.
      </p>
    </Dialog>
  );
}
