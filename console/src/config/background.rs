//! Whether the terminal is dark or light.

/// The value of `--theme`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, clap::ValueEnum, serde::Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ThemeChoice {
    #[default]
    // an empty variable
    #[value(alias = "")]
    Auto,
    Dark,
    Light,
}

/// The colour behind the text; dark, unless the terminal or the operator reports another.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Background(pub [u8; 3]);

impl Default for Background {
    fn default() -> Self {
        Self::DARK
    }
}

impl Background {
    pub const DARK: Self = Self([0x16, 0x17, 0x1d]);
    pub const LIGHT: Self = Self([0xff; 3]);

    pub fn is_light(self) -> bool {
        let [red, green, blue] = self.0.map(u32::from);
        299 * red + 587 * green + 114 * blue > 128_000
    }

    /// The operator's choice, or else what the variable `COLORFGBG` says.
    pub fn of(choice: ThemeChoice, variable: Option<&str>) -> Option<Self> {
        match choice {
            ThemeChoice::Dark => Some(Self::DARK),
            ThemeChoice::Light => Some(Self::LIGHT),
            ThemeChoice::Auto => Self::parse(variable?),
        }
    }

    /// `COLORFGBG` ends with the number of the background among the sixteen colours.
    fn parse(variable: &str) -> Option<Self> {
        match variable.rsplit_once(';')?.1.parse::<u8>().ok()? {
            0..=6 | 8 => Some(Self::DARK),
            7 | 9..=15 => Some(Self::LIGHT),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_variable_names_the_background_last() {
        let is_light = |variable| Background::parse(variable).map(Background::is_light);
        assert_eq!(is_light("15;0"), Some(false));
        assert_eq!(is_light("0;default;15"), Some(true));
        assert_eq!(["", "7", "0;default", "0;200"].map(is_light), [None; 4]);
    }
}
