/** Sets names apart from the words of a message, with backticks as in the brokers' messages. */

// As in Markdown, a name that contains a backtick is enclosed in two of them, and spaces.
const CODE = /`` (.+?) ``|`([^`]+)`/s;

export function asCode(name: string): string {
  return name.includes("`") ? `\`\` ${name} \`\`` : `\`${name}\``;
}

/** Splits a message. The parts with odd indexes are names or commands. */
export function codeParts(text: string): string[] {
  return text.split(CODE).filter((part) => part !== undefined);
}
