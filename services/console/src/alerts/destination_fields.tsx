/** The kind and URL of a destination, as a part of a form. */

import {
  type AlertDestination,
  AlertDestinationKind,
  AlertDestinationKindSchema,
} from "@millstream/v1/alert_service_pb";
import { Input, Select, textOf } from "../ui/fields";

/** The titles that differ from the name of the enum's value. */
const TITLES: Record<number, string> = {
  [AlertDestinationKind.WEBHOOK]: "JSON webhook",
  [AlertDestinationKind.SLACK]: "Slack-compatible",
};

/** The title of each kind, by its number. By default, `SOME_CHAT` has the title "Some Chat". */
export const KIND_TITLES: Record<number, string> = Object.fromEntries(
  AlertDestinationKindSchema.values
    .filter(({ number }) => number !== AlertDestinationKind.UNSPECIFIED)
    .map(({ number, localName }) => [number, TITLES[number] ?? capitalized(localName)]),
);

function capitalized(name: string): string {
  const words = name.split("_").map((word) => word.charAt(0) + word.slice(1).toLowerCase());
  return words.join(" ");
}

export function DestinationFields({ stored }: { stored?: AlertDestination }) {
  return (
    <>
      <Select
        label="Kind"
        name="destinationKind"
        options={Object.entries(KIND_TITLES)}
        defaultValue={stored?.kind}
      />
      <Input
        label="URL"
        name="url"
        type="url"
        required={!stored}
        hint={stored ? "Leave it empty to keep the stored URL." : "It is never shown again."}
      />
    </>
  );
}

export function destinationOf(form: FormData): { kind: AlertDestinationKind; url: string } {
  return { kind: Number(textOf(form, "destinationKind")), url: textOf(form, "url") };
}
