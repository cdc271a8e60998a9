/** The cells of a table of settings. */

import { Fragment } from "react";
import { escaped } from "../text/escapes";
import { bytes, duration } from "../text/numbers";

/** Returns the value in a readable unit, or an empty string. */
export function settingReading(name: string, value: string): string {
  const format = name.endsWith(".ms") ? duration : name.endsWith("bytes") ? bytes : undefined;
  if (!format || !/^(-1|[1-9]\d*)$/.test(value)) return "";
  return value === "-1" || Number(value) > 2 ** 62 ? "no limit" : format(Number(value));
}

/** A narrow screen breaks the name after a dot. */
export function SettingName({ name }: { name: string }) {
  return (
    <code>
      {name.split(/(?<=\.)/).map((part, index) => (
        // biome-ignore lint/suspicious/noArrayIndexKey: a part may occur twice.
        <Fragment key={index}>
          {part}
          <wbr />
        </Fragment>
      ))}
    </code>
  );
}

export function SettingValue({ name, value }: { name: string; value: string }) {
  return (
    <div className="described">
      <code>{escaped(value)}</code>
      <small>{settingReading(name, value)}</small>
    </div>
  );
}
