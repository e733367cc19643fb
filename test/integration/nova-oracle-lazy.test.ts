// See nova-oracle.test.ts.
import { describeMode } from '../oracle/describe-mode.ts';

describeMode('lazy', 'a94728e631cb1d4e');
