import type { SettingCatalog } from '../../config/config.ts';

/** Generates docs/reference/settings.md, which is also the output of `quarry config docs`. */
export function configDocs(catalog: SettingCatalog): string {
  const sections = new Map<string, string[]>();
  for (const [key, setting] of catalog) {
    const [section = '', name = ''] = key.split('.');
    const displayed = setting.defaultText ?? setting.kind.show(setting.default);
    const row = `| \`${name}\` | \`--${setting.flag}\` | ${withoutExamples(setting.kind.description)} | \`${displayed}\` | ${setting.doc} |`;
    sections.set(section, [...(sections.get(section) ?? []), row]);
  }
  const tables = [...sections].map(
    ([section, rows]) =>
      `## [${section}]\n\n| Setting | Flag | Value | Default | Meaning |\n|---|---|---|---|---|\n${rows.join('\n')}\n`,
  );
  return `# Settings

A node reads \`/etc/quarry/quarry.toml\` and a seeder reads \`/etc/quarry/seeder.toml\`. Drop-in files in
\`quarry.d/*.toml\` and \`seeder.d/*.toml\` override the main file and are applied in name order. Command-line flags
override all files, and environment variables are not read. An unknown setting is an error. Text files, such as
settings, tokens and credentials, must be UTF-8 and at most 4 MiB.

\`systemctl reload quarry-node\` applies changes to \`log.level\`, \`pins.maxBytes\`, \`pins.shelvedReplicas\`, \`pins.singleGroup\` and the rate
and read limits in \`[limits]\`. On a seeder, reload \`quarry-seeder\` instead. All other changes require a restart.
If any setting is invalid, a reload changes nothing and logs the error. \`quarry config check\` runs the same validation.

## Units

| Value | Units | Notes |
|---|---|---|
| Size | \`B\`, \`kB\`, \`MB\`, \`GB\` and \`TB\` (powers of 1000), or \`KiB\`, \`MiB\`, \`GiB\` and \`TiB\` (powers of 1024) | Only \`0\` needs no unit |
| Rate | A size followed by \`/s\`, or \`kbit/s\`, \`Mbit/s\` and \`Gbit/s\` | The minimum is \`10kB/s\`. \`Mb/s\`, \`mb/s\` and \`Mbps\` are rejected, because they can mean bits or bytes |
| Duration | \`ms\`, \`s\`, \`m\` (minutes), \`h\` and \`d\`, which can be combined as in \`1h30m\` | Always needs a unit |

In a file, these values are quoted, as in \`maxBytes = "20GiB"\`. A size or rate can also be an unquoted number of bytes
or bytes per second, which must be 0 or at least one million.

${tables.join('\n')}`;
}

/** Shortens `a rate such as "1Gbit/s" or "unlimited"` to `rate or "unlimited"`, because the page explains the units. */
function withoutExamples(description: string): string {
  return description.replace(/^(a|one of) /, '').replace(/,? such as "\d[^"]*"((,| or) "\d[^"]*")*/, '');
}
