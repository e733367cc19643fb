import { Option } from 'commander';
import type { ConfigKey } from '../config/config.ts';
import { flag as trueOrFalse, textList, type Setting } from '../config/value-kind.ts';

/** The flag of a setting. An ordinary option can have the same name, such as `--listen` of the writer. */
export class SettingOption extends Option {
  readonly key: ConfigKey;
  readonly isList: boolean;

  constructor(key: ConfigKey, { flag, kind, doc }: Setting<unknown>, description = firstSentence(doc)) {
    const isSwitch = (kind as unknown) === trueOrFalse;
    super(`--${flag} ${isSwitch ? '[value]' : '<value>'}`, description);
    this.key = key;
    this.isList = (kind as unknown) === textList;
    if (isSwitch) this.preset('true');
    if (this.isList)
      this.argParser((value: string, earlier?: string) => (earlier === undefined ? value : `${earlier},${value}`));
  }
}

function firstSentence(text: string): string {
  return text.replace(/[.] .*|[.]$/s, '');
}
