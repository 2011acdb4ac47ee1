//! Tables like Docker's: without borders, with left-aligned columns separated by at least three
//! spaces, so that `grep` and `awk` work on them.

/// Spaces between the widest cell of a column and the next column.
const PADDING: usize = 3;
/// Minimum width of a column, including the spaces, as in Docker.
const MIN_WIDTH: usize = 10;

/// Aligns the cells of all rows. The last cell of a row is not padded; every row ends with a
/// newline.
pub fn align(rows: &[Vec<String>]) -> String {
    let columns = rows.iter().map(Vec::len).max().unwrap_or(0);
    let widths: Vec<usize> = (0..columns).map(|column| width(rows, column)).collect();
    let mut out = String::new();
    for row in rows {
        for (column, cell) in row.iter().enumerate() {
            out.push_str(cell);
            if column + 1 < row.len() {
                let blanks = widths[column].saturating_sub(cell.chars().count());
                out.extend(std::iter::repeat_n(' ', blanks));
            }
        }
        out.push('\n');
    }
    out
}

fn width(rows: &[Vec<String>], column: usize) -> usize {
    let widest =
        rows.iter().filter_map(|row| row.get(column)).map(|cell| cell.chars().count()).max();
    (widest.unwrap_or(0) + PADDING).max(MIN_WIDTH)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_columns_but_the_last_are_padded() {
        let rows = [vec!["NETWORK ID", "NAME", "DRIVER"], vec!["0123456789ab", "blue", "overlay"]];
        let rows: Vec<Vec<String>> =
            rows.iter().map(|row| row.iter().map(|&cell| cell.to_owned()).collect()).collect();
        assert_eq!(
            align(&rows),
            "NETWORK ID     NAME      DRIVER\n0123456789ab   blue      overlay\n"
        );
    }

    #[test]
    fn empty_table() {
        assert_eq!(align(&[]), "");
    }
}
