//! Checks whether `synchronous_standby_names` allows a split brain, in which standbys confirm two primaries at once.

/// The parsed setting.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Quorum {
    /// The number of standbys that must confirm a commit.
    pub k: usize,
    /// The distinct standby names, in lower case. `*` matches any standby.
    pub names: Vec<String>,
}

/// Parses `FIRST k (a, b)`, `ANY k (a, b)`, `k (a, b)` or `a, b`. Returns `None` if the setting is empty.
pub(crate) fn parse(setting: &str) -> Result<Option<Quorum>, String> {
    let mut tokens = tokens(setting)?;
    if tokens.is_empty() {
        return Ok(None);
    }
    let word = |t: Option<&Token>, wanted: &str| matches!(t, Some(Token::Name(name)) if name.eq_ignore_ascii_case(wanted));
    let number = |t: Option<&Token>| if let Some(Token::Name(text)) = t { text.parse::<usize>().ok() } else { None };
    let has_method = (word(tokens.first(), "any") || word(tokens.first(), "first")) && number(tokens.get(1)).is_some();
    let at = usize::from(has_method);
    let mut k = 1;
    if let (Some(n), Some(Token::Open)) = (number(tokens.get(at)), tokens.get(at + 1)) {
        k = n;
        if tokens.pop() != Some(Token::Close) {
            return Err(String::from("missing closing parenthesis"));
        }
        tokens.drain(..at + 2);
    } else if has_method {
        return Err(String::from("expected an opening parenthesis after the number"));
    }
    let mut names = Vec::new();
    for (i, token) in tokens.into_iter().enumerate() {
        match (i % 2, token) {
            (0, Token::Name(name)) => {
                let name = name.to_lowercase();
                if !names.contains(&name) {
                    names.push(name);
                }
            }
            (1, Token::Comma) => {}
            _ => return Err(String::from("expected names separated by commas")),
        }
    }
    Ok(Some(Quorum { k, names }))
}

/// Explains how two primaries could both be confirmed, or returns `None` if they cannot or no standby is required. `own` is the primary's
/// `cluster_name`, which may appear in a list that all nodes share. `includes_primary` is set if the configuration states that one of the
/// names is the primary's.
///
/// Suppose that one of n standbys is promoted while the old primary still runs. Each primary needs k of the other n - 1, and the two sets
/// can be disjoint unless 2k > n - 1. `FIRST` is no safer than `ANY`, because it skips disconnected standbys.
pub(crate) fn split_brain_risk(setting: &str, own: &str, includes_primary: bool) -> Option<String> {
    let quorum = match parse(setting) {
        Ok(quorum) => quorum?,
        Err(why) => return Some(format!("cannot parse synchronous_standby_names {setting:?}: {why}")),
    };
    // Patroni sets this just after a failover. Instances then wait until it names the nodes again.
    if quorum.names.iter().any(|name| name == "*") {
        return Some(format!(
            "synchronous_standby_names is {setting:?}: * matches any number of standbys, so two primaries could both commit \
             (split brain); list the standbys by name"
        ));
    }
    let includes_primary = includes_primary || quorum.names.contains(&own.to_lowercase());
    let n = quorum.names.len().saturating_sub(usize::from(includes_primary));
    (2 * quorum.k < n).then(|| {
        let needed = n.div_ceil(2);
        let alternative = if !includes_primary && 2 * quorum.k + 1 == n {
            ", or, if one of these names is always the primary's, set standby_names_include_primary = true for this home"
        } else {
            ""
        };
        format!(
            "synchronous_standby_names is {setting:?}: with a quorum of {} out of {n} standbys, two primaries could both commit \
             (split brain); use ANY {needed} ({}){alternative}",
            quorum.k,
            quorum.names.join(", ")
        )
    })
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Token {
    Open,
    Close,
    Comma,
    Name(String),
}

fn tokens(text: &str) -> Result<Vec<Token>, String> {
    let mut tokens = Vec::new();
    let mut chars = text.chars().peekable();
    while let Some(c) = chars.next() {
        match c {
            c if c.is_ascii_whitespace() => {}
            '(' => tokens.push(Token::Open),
            ')' => tokens.push(Token::Close),
            ',' => tokens.push(Token::Comma),
            '"' => {
                let mut name = String::new();
                loop {
                    match chars.next() {
                        Some('"') if chars.peek() == Some(&'"') => name.extend(chars.next()),
                        Some('"') => break,
                        Some(c) => name.push(c),
                        None => return Err(String::from("missing closing quotation mark")),
                    }
                }
                tokens.push(Token::Name(name));
            }
            c => {
                let mut name = String::from(c);
                while let Some(c) = chars.next_if(|c| !c.is_ascii_whitespace() && !matches!(c, '(' | ')' | ',' | '"')) {
                    name.push(c);
                }
                tokens.push(Token::Name(name));
            }
        }
    }
    Ok(tokens)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parsing_matches_postgres() {
        let quorum = |k, names: &[&str]| Ok(Some(Quorum { k, names: names.iter().map(|n| (*n).to_owned()).collect() }));
        for (setting, expected) in [
            ("", Ok(None)),
            ("  ", Ok(None)),
            ("s1", quorum(1, &["s1"])),
            ("s1, S2,s1", quorum(1, &["s1", "s2"])),
            ("*", quorum(1, &["*"])),
            ("2 (a,b)", quorum(2, &["a", "b"])),
            ("FIRST 2 (a, b, c)", quorum(2, &["a", "b", "c"])),
            ("any 1(a,*)", quorum(1, &["a", "*"])),
            ("ANY 2 (\"a, b\", \"c\"\"d\")", quorum(2, &["a, b", "c\"d"])),
            // Keywords and numbers can also be names.
            ("any, first", quorum(1, &["any", "first"])),
            ("1, 2", quorum(1, &["1", "2"])),
        ] {
            assert_eq!(parse(setting), expected, "{setting}");
        }
        for wrong in ["ANY 1 (a", "ANY 1 a", "a b", "(a)", "\"a", "a,,b"] {
            assert!(parse(wrong).is_err(), "{wrong}");
        }
    }

    /// Compares the formula with an exhaustive search for two disjoint quorums.
    #[test]
    fn split_brain_is_reported_exactly_if_two_quorums_can_be_disjoint() {
        for n in 1..=6_usize {
            for k in 1..=n {
                let names: Vec<String> = (0..n).map(|i| format!("s{i}")).collect();
                let setting = format!("ANY {k} ({})", names.join(", "));
                // Standby 0 is promoted; the old primary is confirmed by k of all, the new one by k of the others.
                let sets = |of: std::ops::Range<usize>| {
                    (0_u32..1 << n).filter(move |s| s.count_ones() as usize == k && (0..n).all(|i| of.contains(&i) || s & 1 << i == 0))
                };
                let split = sets(0..n).any(|old| old & 1 == 0 && sets(1..n).any(|new| new & old == 0));
                assert_eq!(split_brain_risk(&setting, "p", false).is_some(), split, "{setting}");
                for own in ["p", "cluster"] {
                    assert_eq!(split_brain_risk(&setting.replace(')', ", p)"), own, true).is_some(), split, "{setting} and the primary");
                }
                assert_eq!(
                    split_brain_risk(&format!("FIRST {k} ({}, P)", names.join(", ")), "p", false).is_some(),
                    split,
                    "the primary itself does not count"
                );
            }
        }
        assert!(split_brain_risk("*", "", false).is_some() && split_brain_risk("ANY 1 (*)", "", true).is_some());
        assert!(split_brain_risk("", "", false).is_none() && split_brain_risk("only", "", false).is_none());
    }
}
