/** A field for a local time. Its label names the zone that applies at that time. */

import { useState } from "react";
import { zone } from "../text/times";
import { Input } from "./fields";

interface Props {
  label: string;
  name?: string;
  /** A result of `inputTime`. */
  defaultValue: string;
  onChange?: (value: string) => void;
}

export function TimeInput({ label, name, defaultValue, onChange }: Props) {
  const [value, setValue] = useState(defaultValue);
  return (
    <Input
      label={`${label} (${zone(Date.parse(value) || Date.now())})`}
      name={name}
      type="datetime-local"
      step={1}
      required
      value={value}
      onChange={({ target }) => {
        setValue(target.value);
        onChange?.(target.value);
      }}
    />
  );
}
