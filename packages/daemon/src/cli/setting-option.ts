import { Option } from 'commander';
import type { ConfigKey } from '../config/config.ts';
import { listenAddresses } from '../config/listen-addresses.ts';
import { flag as trueOrFalse, textList, type Setting } from '../config/value-kind.ts';

/**
 * A command-line option that overrides a setting. The class distinguishes it from an ordinary option of the same name,
 * such as the disk writer's `--listen`.
 */
export class SettingOption extends Option {
  readonly key: ConfigKey;
  readonly isList: boolean;

  constructor(key: ConfigKey, { flag, kind, doc }: Setting<unknown>, description = firstSentence(doc)) {
    const isSwitch = (kind as unknown) === trueOrFalse;
    super(`--${flag} ${isSwitch ? '[value]' : '<value>'}`, description);
    this.key = key;
    this.isList = (kind as unknown) === textList || (kind as unknown) === listenAddresses;
    if (isSwitch) this.preset('true');
    if (this.isList)
      this.argParser((value: string, earlier?: string) => (earlier === undefined ? value : `${earlier},${value}`));
  }
}

function firstSentence(text: string): string {
  return text.replace(/[.] .*|[.]$/s, '');
}
