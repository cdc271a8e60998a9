import { Dialog } from "../ui/dialog";

const EXAMPLES = [
  ["timeout", "contain this text in any value"],
  ['"connection reset"', "contain this phrase"],
  ["service=shop", "have this value in the field"],
  ["service!=shop", "have another value, or lack the field"],
  ["path=/orders/*", "match a pattern, where * is any text"],
  ["exception=*", "have the field"],
  ["status>=500", "have a number of at least 500"],
  ["level>=warning", "have this level or a more severe one"],
  ['message~"order \\d+"', "match a regular expression"],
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
        Words and values ignore letter case. Write a nested field as <code>http.method</code>, a
        header as <code>headers.NAME</code>, the key as <code>key</code> and the topic as{" "}
        <code>@topic</code>.
      </p>
    </Dialog>
  );
}
