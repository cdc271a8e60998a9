/** Shows the text of a group, in which a line may break before a finding's code but not inside it. */

export function GroupLabel({ text }: { text: string }) {
  const [, code, rest] = /^finding=([A-Z_]{1,40}\b,?)(.*)$/.exec(text) ?? [];
  if (!code) return text;
  return (
    <>
      finding=
      <wbr />
      <span className="alert-code">{code}</span>
      {rest}
    </>
  );
}
