export function Logo() {
  return (
    <span className="logo">
      <img src="console/icon.svg" alt="" width={26} height={26} />
      Millstream
    </span>
  );
}
