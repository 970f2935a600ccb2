//! Large figures, five pixels high, to be read from across the room.

/// The rows of a character; unknown ones are a question mark.
fn pixels(character: char) -> [&'static str; 5] {
    match character {
        '0' => ["###", "# #", "# #", "# #", "###"],
        '1' => [" # ", "## ", " # ", " # ", "###"],
        '2' => ["###", "  #", "###", "#  ", "###"],
        '3' => ["###", "  #", "###", "  #", "###"],
        '4' => ["# #", "# #", "###", "  #", "  #"],
        '5' => ["###", "#  ", "###", "  #", "###"],
        '6' => ["###", "#  ", "###", "# #", "###"],
        '7' => ["###", "  #", "  #", "  #", "  #"],
        '8' => ["###", "# #", "###", "# #", "###"],
        '9' => ["###", "# #", "###", "  #", "###"],
        '%' => ["#   #", "   # ", "  #  ", " #   ", "#   #"],
        'O' => [" ## ", "#  #", "#  #", "#  #", " ## "],
        'K' => ["#  #", "# # ", "##  ", "# # ", "#  #"],
        '/' => ["  #", "  #", " # ", "#  ", "#  "],
        '!' => ["##", "##", "##", "  ", "##"],
        _ => ["###", "  #", " ##", "   ", " # "],
    }
}

/// Rows of equal width: three of half blocks, or five if `doubled`. Knows digits, `%`, `/`, `!` and `OK`.
pub fn large(text: &str, doubled: bool) -> Vec<String> {
    let row = |y: usize| -> Vec<bool> {
        let pieces: Vec<&str> = text.chars().map(|c| pixels(c)[y]).collect();
        pieces.join(" ").chars().map(|c| c == '#').collect()
    };
    let rows: Vec<Vec<bool>> = (0..5).map(row).collect();
    if doubled {
        let wide = |set: &bool| if *set { "██" } else { "  " };
        return rows
            .iter()
            .map(|row| row.iter().map(wide).collect())
            .collect();
    }
    let halves = |pair: &[Vec<bool>]| {
        let lower = |x: usize| pair.get(1).is_some_and(|row| row[x]);
        let cell = |(x, upper): (usize, &bool)| match (*upper, lower(x)) {
            (true, true) => '█',
            (true, false) => '▀',
            (false, true) => '▄',
            (false, false) => ' ',
        };
        pair[0].iter().enumerate().map(cell).collect()
    };
    rows.chunks(2).map(halves).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_figure_is_three_or_five_rows_high() {
        assert_eq!(
            large("60%", false),
            ["█▀▀ █▀█ ▀  ▄▀", "█▀█ █ █  ▄▀  ", "▀▀▀ ▀▀▀ ▀   ▀"]
        );
        assert_eq!(large("7", true)[..2], ["██████", "    ██"]);
    }
}
