/** The rules of `.ipfsignore` files, as the command line applies them: src/ipfs/content/ignore_rules.rs. */
import ignore, { type Ignore } from 'ignore'

export const IGNORE_FILE = '.ipfsignore'
const MAX_FILE_BYTES = 1 << 20
const MAX_ALTERNATIVES = 10_000
/** An escaped character, a class of characters, or any other character. */
const TOKEN = /\\.|\[[!^]?\]?[^\]]*\]|./gs

/** The command's `?` and `[…]` match one byte, so rules and paths are compared with a character for each byte. */
const bytewise = (text: string) => String.fromCharCode(...new TextEncoder().encode(text))

async function linesOf(file: File): Promise<string[]> {
  if (file.size > MAX_FILE_BYTES) throw new Error('it is larger than 1 MiB')

  const data = new Uint8Array(await file.arrayBuffer())
  const encoding = { '255,254': 'utf-16le', '254,255': 'utf-16be' }[data.slice(0, 2).join()] ?? 'utf-8'
  const text = new TextDecoder(encoding).decode(data)
  if (text.includes('\0') || text.includes('\ufffd')) throw new Error('it is no text; save it as UTF-8')
  return text.split(/[\r\n]\ufeff*/)
}

function hasBackwardRange(token: string): boolean {
  const ranges = token.slice(1, -1).replace(/^[!^]/, '').match(/.-./gs) ?? []
  return ranges.some((range) => range.charAt(0) > range.charAt(2))
}

/** Turns `*.{pem,key}` into `*.pem` and `*.key`, because the package `ignore` has no alternatives. */
function expand(glob: string): string[] {
  const open: { prefixes: string[]; alternatives: string[] }[] = []
  let current = ['']

  for (const token of glob.match(TOKEN) ?? []) {
    const group = open.at(-1)
    if (token === '{') {
      open.push({ prefixes: current, alternatives: [] })
      current = ['']
    } else if (token === ',' && group) {
      group.alternatives.push(...current)
      current = ['']
    } else if (token === '}' && group) {
      open.pop()
      const endings = [...group.alternatives, ...current].filter(Boolean)
      if (group.prefixes.length * endings.length > MAX_ALTERNATIVES) throw new Error('a rule has too many alternatives')
      current = group.prefixes.flatMap((prefix) => (endings.length ? endings.map((end) => prefix + end) : prefix))
    } else if (token === '}' || token === '\\') {
      throw new Error(`a rule has a stray ${token}`)
    } else if (hasBackwardRange(token)) {
      throw new Error('a rule has a range that runs backwards')
    } else {
      // A bracket that begins no class stands for itself.
      current = current.map((text) => text + (token === '[' ? '\\[' : token))
    }
  }

  if (open.length) throw new Error('a rule has a stray {')
  return current
}

function patternsOf(line: string): string[] {
  const rule = line.endsWith('\\ ') ? line : line.replace(/ +$/, '')
  if (!rule || rule.startsWith('#')) return []

  // A slash in one alternative anchors all of them.
  const [, negation, glob = '', slash] = /^(!?)(.*?)(\/?)$/s.exec(bytewise(rule)) ?? []
  const anchored = glob.includes('/') ? glob.replace(/^\/?/, '/') : `**/${glob}`
  return expand(anchored).map((pattern) => `${negation}${pattern}${slash}`)
}

const matcher = () => ignore({ ignoreCase: false, allowRelativePaths: true })

/** The rules of one ignore file, and the names that lead from its folder to the one that is being listed. */
interface Scope {
  rules: Ignore
  below: string[]
}

/** The rules for the entries of one folder. The deepest file with a matching rule decides. */
export class IgnoreRules {
  constructor(private readonly deepestFirst: Scope[] = []) {}

  /** Adds the folder's own file. One that cannot be used is an error, or the upload would send what it names. */
  async with(file: File): Promise<IgnoreRules> {
    const rules = matcher().add((await linesOf(file)).flatMap(patternsOf))
    return new IgnoreRules([{ rules, below: [] }, ...this.deepestFirst])
  }

  inside(subfolder: string): IgnoreRules {
    // `ignore` also tests a path's parents, which a deeper file may have included again.
    const descend = ({ rules, below }: Scope) => ({
      rules: matcher().add([rules, `!/${'*/'.repeat(below.length + 1)}`]),
      below: [...below, subfolder],
    })
    return new IgnoreRules(this.deepestFirst.map(descend))
  }

  leavesOut(name: string, isFolder: boolean): boolean {
    for (const { rules, below } of this.deepestFirst) {
      const { ignored, unignored } = rules.test(bytewise([...below, name].join('/')) + (isFolder ? '/' : ''))
      if (ignored || unignored) return ignored
    }
    return false
  }
}
